//! The functions and operators of inet, cidr, macaddr and macaddr8.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Value;
use pyql_types::packed::network::Network;
use pyql_types::packed::{Kind, mac};

use super::definition::{Definition, scalar};

/// Defines the functions that both types of hardware addresses have.
#[rustfmt::skip]
macro_rules! hardware {
    ($ty:ident) => {
        &[
            scalar!("trunc", fn($ty) -> $ty, |value| {
                bytewise(
                    value,
                    value,
                    |index, byte, _| if index < 3 { byte } else { 0 },
                )
            }),
            scalar!(concat!(stringify!($ty), "_not"), fn($ty) -> $ty, |value| {
                bytewise(value, value, |_, a, _| !a)
            }).operator("~"),
            scalar!(concat!(stringify!($ty), "_and"), fn($ty, $ty) -> $ty, |left, right| {
                bytewise(left, right, |_, a, b| a & b)
            }).operator("&"),
            scalar!(concat!(stringify!($ty), "_or"), fn($ty, $ty) -> $ty, |left, right| {
                bytewise(left, right, |_, a, b| a | b)
            }).operator("|"),
        ]
    };
}

pub(super) const TABLES: &[&[Definition]] = &[
    OPERATORS,
    FUNCTIONS,
    hardware!(macaddr),
    hardware!(macaddr8),
];

#[rustfmt::skip]
const OPERATORS: &[Definition] = &[
    scalar!("network_sub", fn(inet, inet) -> bool, |left, right| {
        test(left, right, |a, b| contains(b, a) && a.prefix > b.prefix)
    }).operator("<<"),
    scalar!("network_subeq", fn(inet, inet) -> bool, |left, right| {
        test(left, right, |a, b| contains(b, a))
    }).operator("<<="),
    scalar!("network_sup", fn(inet, inet) -> bool, |left, right| {
        test(left, right, |a, b| contains(a, b) && a.prefix < b.prefix)
    }).operator(">>"),
    scalar!("network_supeq", fn(inet, inet) -> bool, |left, right| test(left, right, contains))
        .operator(">>="),
    scalar!("network_overlap", fn(inet, inet) -> bool, |left, right| {
        test(left, right, |a, b| contains(a, b) || contains(b, a))
    }).operator("&&"),
    scalar!("inetnot", fn(inet) -> inet, |address| {
        changed(address, |network| network.with_address(network.address ^ network.ones()))
    }).operator("~"),
    scalar!("inetand", fn(inet, inet) -> inet, |left, right| {
        bitwise(left, right, "AND", |a, b| a & b)
    }).operator("&"),
    scalar!("inetor", fn(inet, inet) -> inet, |left, right| {
        bitwise(left, right, "OR", |a, b| a | b)
    }).operator("|"),
    scalar!("inetpl", fn(inet, int8) -> inet, |address, offset| moved(address, offset.into()))
        .operator("+"),
    scalar!("int8pl_inet", fn(int8, inet) -> inet, |offset, address| moved(address, offset.into()))
        .operator("+"),
    scalar!("inetmi_int8", fn(inet, int8) -> inet, |address, offset| {
        moved(address, -i128::from(offset))
    }).operator("-"),
    scalar!("inetmi", fn(inet, inet) -> raw<int8>, |left, right| {
        let (a, b) = alike(
            left,
            right,
            "cannot subtract inet values of different sizes",
        )?;
        let distance = i64::try_from(a.address.wrapping_sub(b.address) as i128);
        distance.map(Value::Int).map_err(|_| out_of_range())
    }).operator("-"),
];

#[rustfmt::skip]
const FUNCTIONS: &[Definition] = &[
    scalar!("host", fn(inet) -> text, |address| Ok(Network::of(address).host())),
    scalar!("text", fn(inet) -> text, |address| Ok(Network::of(address).text(true))),
    scalar!("abbrev", fn(inet) -> text, |address| Ok(Network::of(address).text(false))),
    scalar!("abbrev", fn(cidr) -> text, |address| Ok(abbreviated(Network::of(address)))),
    scalar!("family", fn(inet) -> int4, |address| {
        Ok(if Network::of(address).width == 32 {
            4
        } else {
            6
        })
    }),
    scalar!("masklen", fn(inet) -> int4, |address| Ok(i64::from(Network::of(address).prefix))),
    scalar!("network", fn(inet) -> cidr, network),
    scalar!("cidr", fn(inet) -> cidr, network),
    scalar!("broadcast", fn(inet) -> inet, |address| {
        changed(address, |network| network.with_address(network.address | network.host_mask()))
    }),
    scalar!("netmask", fn(inet) -> inet, |address| {
        changed(address, |network| {
            network.with_address(network.ones() ^ network.host_mask())
                .with_prefix(network.width)
        })
    }),
    scalar!("hostmask", fn(inet) -> inet, |address| {
        changed(address, |network| {
            network.with_address(network.host_mask()).with_prefix(network.width)
        })
    }),
    scalar!("set_masklen", fn(inet, int4) -> inet, |address, length| {
        Ok(with_prefix(address, length)?.pack(Kind::Inet))
    }),
    scalar!("set_masklen", fn(cidr, int4) -> cidr, |address, length| {
        Ok(with_prefix(address, length)?.network().pack(Kind::Cidr))
    }),
    scalar!("inet_same_family", fn(inet, inet) -> bool, |left, right| {
        test(left, right, |a, b| a.width == b.width)
    }),
    scalar!("inet_merge", fn(inet, inet) -> cidr, |left, right| {
        let (a, b) = alike(
            left,
            right,
            "cannot merge addresses from different families",
        )?;
        let common = (a.address ^ b.address).leading_zeros() as u8 - (128 - a.width);
        Ok(a.with_prefix(common.min(a.prefix).min(b.prefix))
            .network()
            .pack(Kind::Cidr))
    }),
    scalar!("macaddr8_set7bit", fn(macaddr8) -> macaddr8, |value| {
        bytewise(
            value,
            value,
            |index, byte, _| if index == 0 { byte | 2 } else { byte },
        )
    }),
];

fn contains(outer: Network, inner: Network) -> bool {
    outer.prefix <= inner.prefix && inner.with_prefix(outer.prefix).network() == outer.network()
}

fn test(left: &Value, right: &Value, holds: fn(Network, Network) -> bool) -> Result<bool> {
    Ok(holds(Network::of(left), Network::of(right)))
}

fn changed(address: &Value, change: fn(Network) -> Network) -> Result<Value> {
    Ok(change(Network::of(address)).pack(Kind::Inet))
}

fn network(address: &Value) -> Result<Value> {
    Ok(Network::of(address).network().pack(Kind::Cidr))
}

/// Returns two addresses, or fails with a message unless they have the same family.
fn alike(left: &Value, right: &Value, otherwise: &str) -> Result<(Network, Network)> {
    match (Network::of(left), Network::of(right)) {
        (a, b) if a.width == b.width => Ok((a, b)),
        _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, otherwise)),
    }
}

fn bitwise(left: &Value, right: &Value, name: &str, join: fn(u128, u128) -> u128) -> Result<Value> {
    let (a, b) = alike(
        left,
        right,
        &format!("cannot {name} inet values of different sizes"),
    )?;
    let joined = a.with_address(join(a.address, b.address));
    Ok(joined.with_prefix(a.prefix.max(b.prefix)).pack(Kind::Inet))
}

fn moved(value: &Value, by: i128) -> Result<Value> {
    let old = Network::of(value);
    let address = old
        .address
        .checked_add_signed(by)
        .filter(|address| *address <= old.ones());
    Ok(old
        .with_address(address.ok_or_else(out_of_range)?)
        .pack(Kind::Inet))
}

fn with_prefix(old: &Value, length: i64) -> Result<Network> {
    let old = Network::of(old);
    match length {
        -1 => Ok(old.with_prefix(old.width)),
        prefix if (0..=old.width.into()).contains(&prefix) => Ok(old.with_prefix(prefix as u8)),
        prefix => Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("invalid mask length: {prefix}"),
        )),
    }
}

/// The text of a network without the groups of its address that are outside of the prefix.
fn abbreviated(network: Network) -> String {
    let prefix = usize::from(network.prefix);
    let host = network.host();
    if network.width == 32 {
        let octets: Vec<_> = host.split('.').take(prefix.div_ceil(8).max(1)).collect();
        return format!("{}/{prefix}", octets.join("."));
    }
    let all = std::net::Ipv6Addr::from(network.address).segments();
    let groups = &all[..prefix.div_ceil(16).max(2)];
    let zeros = |start: &usize| {
        groups[*start..]
            .iter()
            .take_while(|group| **group == 0)
            .count()
    };
    let start = (0..groups.len()).rev().max_by_key(zeros).unwrap_or(0);
    let joined = |groups: &[u16]| {
        groups
            .iter()
            .map(|group| format!("{group:x}"))
            .collect::<Vec<_>>()
            .join(":")
    };
    match zeros(&start) {
        _ if host.contains('.') && prefix == 128 => network.text(true),
        0 => format!("{}/{prefix}", joined(groups)),
        count => format!(
            "{}::{}/{prefix}",
            joined(&groups[..start]),
            joined(&groups[start + count..])
        ),
    }
}

/// Computes each byte of a hardware address from its index and the bytes of the arguments.
fn bytewise(first: &Value, last: &Value, join: fn(usize, u8, u8) -> u8) -> Result<Value> {
    let pairs = mac::bytes(first).iter().zip(mac::bytes(last)).enumerate();
    let bytes: Vec<u8> = pairs.map(|(index, (a, b))| join(index, *a, *b)).collect();
    mac::pack(&bytes, first.kind().unwrap_or(Kind::Macaddr))
}

fn out_of_range() -> Error {
    Error::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        "result is out of range",
    )
}
