//! inet and cidr. The only part has the family, the network, the length of its prefix and the
//! address, in the order in which they are compared.

use std::net::{Ipv4Addr, Ipv6Addr};

use pyql_base::error::{Error, Result, SqlState};

use super::kind::Kind;
use crate::Value;
use crate::reading::{invalid, invalid_syntax, take, take_bytes};

/// The numbers of the families in the binary format.
const IPV4: u8 = 2;
const IPV6: u8 = 3;

/// An address with the length of its network's prefix.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Network {
    /// The number of bits in the address: 32 or 128.
    pub width: u8,
    /// The address, in the lowest `width` bits.
    pub address: u128,
    /// The number of leading bits that name the network, as in `/24`.
    pub prefix: u8,
}

impl From<std::net::IpAddr> for Network {
    fn from(host: std::net::IpAddr) -> Network {
        let (width, address) = match host.to_canonical() {
            std::net::IpAddr::V4(address) => (32, address.to_bits().into()),
            std::net::IpAddr::V6(address) => (128, address.to_bits()),
        };
        Network {
            width,
            address,
            prefix: width,
        }
    }
}

impl Network {
    /// Unpacks an `inet` or `cidr` value.
    pub fn of(value: &Value) -> Network {
        let bytes = value.bytes_at(0);
        let length = if bytes.first() == Some(&128) { 16 } else { 4 };
        Network {
            width: 8 * length as u8,
            address: number(bytes.get(2 + length..).unwrap_or_default()),
            prefix: bytes
                .get(1 + length)
                .map_or(0, |prefix| (8 * length as u8).min(*prefix)),
        }
    }

    /// Converts to a value of `kind`, which is `inet` or `cidr`.
    pub fn pack(self, kind: Kind) -> Value {
        let mut bytes = vec![self.width];
        bytes.extend(self.network().bytes());
        bytes.push(self.prefix);
        bytes.extend(self.bytes());
        Value::of_bytes(kind, &bytes)
    }

    /// The address in which all bits are set.
    pub fn ones(self) -> u128 {
        u128::MAX >> (128 - self.width)
    }

    /// The bits that are not part of the prefix.
    pub fn host_mask(self) -> u128 {
        self.ones().checked_shr(self.prefix.into()).unwrap_or(0)
    }

    /// This address without the bits of the host.
    pub fn network(self) -> Network {
        self.with_address(self.address & !self.host_mask())
    }

    /// Another address with the same family and prefix length.
    pub fn with_address(self, address: u128) -> Network {
        Network { address, ..self }
    }

    /// The same address with another prefix length.
    pub fn with_prefix(self, prefix: u8) -> Network {
        Network { prefix, ..self }
    }

    /// The text of the address alone.
    pub fn host(self) -> String {
        let low = Ipv4Addr::from(self.address as u32);
        match self.address {
            _ if self.width == 32 => low.to_string(),
            0x1_0000..=0xffff_ffff => format!("::{low}"),
            address => Ipv6Addr::from(address).to_string(),
        }
    }

    /// The address with its prefix length, which is omitted for a single host unless `complete`.
    pub fn text(self, complete: bool) -> String {
        if complete || self.prefix != self.width {
            format!("{}/{}", self.host(), self.prefix)
        } else {
            self.host()
        }
    }

    pub(super) fn parse(text: &str, kind: Kind) -> Result<Network> {
        let network = read(text, kind).ok_or_else(|| invalid_syntax(kind.name(), text))?;
        network.checked(kind, || {
            let message = format!("invalid cidr value: \"{text}\"");
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
        })
    }

    pub(super) fn receive(input: &mut &[u8], kind: Kind) -> Result<Network> {
        let wrong = |what| {
            invalid(format!(
                "invalid {what} in external \"{}\" value",
                kind.name()
            ))
        };
        let [family, prefix, _, length] = take(input)?;
        let width = match family {
            IPV4 => 32,
            IPV6 => 128,
            _ => return Err(wrong("address family")),
        };
        if prefix > width || length != width / 8 {
            return Err(wrong(if prefix > width { "bits" } else { "length" }));
        }
        let address = number(take_bytes(input, length.into())?);
        let network = Network {
            width,
            address,
            prefix,
        };
        network.checked(kind, || invalid("invalid external \"cidr\" value"))
    }

    pub(super) fn send(self, kind: Kind, out: &mut Vec<u8>) {
        let family = if self.width == 32 { IPV4 } else { IPV6 };
        out.extend([
            family,
            self.prefix,
            (kind == Kind::Cidr).into(),
            self.width / 8,
        ]);
        out.extend(self.bytes());
    }

    fn bytes(self) -> impl Iterator<Item = u8> {
        let unused = usize::from(128 - self.width) / 8;
        self.address.to_be_bytes().into_iter().skip(unused)
    }

    fn checked(self, kind: Kind, error: impl Fn() -> Error) -> Result<Network> {
        if kind == Kind::Cidr && self != self.network() {
            Err(error().detail("Value has bits set to right of mask."))
        } else {
            Ok(self)
        }
    }
}

fn number(bytes: &[u8]) -> u128 {
    bytes
        .iter()
        .fold(0, |all, byte| all << 8 | u128::from(*byte))
}

fn decimal(text: &str) -> Option<u8> {
    if text.starts_with('+') {
        return None;
    }
    text.parse().ok()
}

fn read(text: &str, kind: Kind) -> Option<Network> {
    let (address, prefix) = match text.split_once('/') {
        Some((address, prefix)) => (address, Some(decimal(prefix)?)),
        None => (text, None),
    };
    let (width, address, prefix) = if address.contains(':') {
        let address = address.parse::<Ipv6Addr>().ok()?;
        (128, address.into(), prefix.unwrap_or(128))
    } else {
        let mut octets: Vec<u8> = address.splitn(4, '.').map(decimal).collect::<Option<_>>()?;
        let given = 8 * octets.len() as u8;
        let prefix = match kind {
            Kind::Cidr => prefix.unwrap_or_else(|| prefix_of_class(octets[0], given)),
            _ => Some(prefix.unwrap_or(32)).filter(|prefix| *prefix < given + 8)?,
        };
        octets.resize(4, 0);
        (32, number(&octets), prefix)
    };
    (prefix <= width).then_some(Network {
        width,
        address,
        prefix,
    })
}

/// The classful prefix length of a network written without one, with `given` address bits.
fn prefix_of_class(first: u8, given: u8) -> u8 {
    match first {
        224 if given == 8 => 4,
        0..128 | 224..240 => given,
        128..192 => given.max(16),
        192..224 => given.max(24),
        240.. => 32,
    }
}
