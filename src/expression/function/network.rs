//! The functions and operators of inet, cidr, macaddr and macaddr8.

use pyql_base::error::{Error, Result, SqlState};
use pyql_types::Value;
use pyql_types::packed::network::Network;
use pyql_types::packed::{Kind, mac};

use super::Call;
use super::arguments::int;
use super::definition::{Definition, scalar};

/// Defines the functions that both types of hardware addresses have.
macro_rules! hardware {
    ($ty:literal) => {
        &[
            scalar("trunc", concat!($ty, " -> ", $ty), |_, a| {
                bytewise(a, |place, byte, _| if place < 3 { byte } else { 0 })
            }),
            scalar(concat!($ty, "_not"), concat!($ty, " -> ", $ty), |_, a| {
                bytewise(a, |_, a, _| !a)
            })
            .operator("~"),
            scalar(
                concat!($ty, "_and"),
                concat!($ty, " ", $ty, " -> ", $ty),
                |_, a| bytewise(a, |_, a, b| a & b),
            )
            .operator("&"),
            scalar(
                concat!($ty, "_or"),
                concat!($ty, " ", $ty, " -> ", $ty),
                |_, a| bytewise(a, |_, a, b| a | b),
            )
            .operator("|"),
        ]
    };
}

pub(super) const TABLES: &[&[Definition]] = &[
    OPERATORS,
    FUNCTIONS,
    hardware!("macaddr"),
    hardware!("macaddr8"),
];

const OPERATORS: &[Definition] = &[
    scalar("network_sub", "inet inet -> bool", |_, a| {
        test(a, |a, b| contains(b, a) && a.prefix > b.prefix)
    })
    .operator("<<"),
    scalar("network_subeq", "inet inet -> bool", |_, a| {
        test(a, |a, b| contains(b, a))
    })
    .operator("<<="),
    scalar("network_sup", "inet inet -> bool", |_, a| {
        test(a, |a, b| contains(a, b) && a.prefix < b.prefix)
    })
    .operator(">>"),
    scalar("network_supeq", "inet inet -> bool", |_, a| {
        test(a, contains)
    })
    .operator(">>="),
    scalar("network_overlap", "inet inet -> bool", |_, a| {
        test(a, |a, b| contains(a, b) || contains(b, a))
    })
    .operator("&&"),
    scalar("inetnot", "inet -> inet", |_, a| {
        changed(a, |it| it.with_address(it.address ^ it.ones()))
    })
    .operator("~"),
    scalar("inetand", "inet inet -> inet", |_, a| {
        bitwise(a, "AND", |a, b| a & b)
    })
    .operator("&"),
    scalar("inetor", "inet inet -> inet", |_, a| {
        bitwise(a, "OR", |a, b| a | b)
    })
    .operator("|"),
    scalar("inetpl", "inet int8 -> inet", |_, a| {
        moved(&a[0], int(&a[1])?.into())
    })
    .operator("+"),
    scalar("int8pl_inet", "int8 inet -> inet", |_, a| {
        moved(&a[1], int(&a[0])?.into())
    })
    .operator("+"),
    scalar("inetmi_int8", "inet int8 -> inet", |_, a| {
        moved(&a[0], -i128::from(int(&a[1])?))
    })
    .operator("-"),
    scalar("inetmi", "inet inet -> int8", |_, a| {
        let (a, b) = alike(a, "cannot subtract inet values of different sizes")?;
        let distance = i64::try_from(a.address.wrapping_sub(b.address) as i128);
        distance.map(Value::Int).map_err(|_| out_of_range())
    })
    .operator("-"),
];

const FUNCTIONS: &[Definition] = &[
    scalar("host", "inet -> text", |_, a| {
        Ok(Value::text(Network::of(&a[0]).host()))
    }),
    scalar("text", "inet -> text", |_, a| {
        Ok(Value::text(Network::of(&a[0]).text(true)))
    }),
    scalar("abbrev", "inet -> text", |_, a| {
        Ok(Value::text(Network::of(&a[0]).text(false)))
    }),
    scalar("abbrev", "cidr -> text", |_, a| {
        Ok(Value::text(abbreviated(Network::of(&a[0]))))
    }),
    scalar("family", "inet -> int4", |_, a| {
        Ok(Value::Int(if Network::of(&a[0]).width == 32 {
            4
        } else {
            6
        }))
    }),
    scalar("masklen", "inet -> int4", |_, a| {
        Ok(Value::Int(Network::of(&a[0]).prefix.into()))
    }),
    scalar("network", "inet -> cidr", network),
    scalar("cidr", "inet -> cidr", network),
    scalar("broadcast", "inet -> inet", |_, a| {
        changed(a, |it| it.with_address(it.address | it.host_mask()))
    }),
    scalar("netmask", "inet -> inet", |_, a| {
        changed(a, |it| {
            it.with_address(it.ones() ^ it.host_mask())
                .with_prefix(it.width)
        })
    }),
    scalar("hostmask", "inet -> inet", |_, a| {
        changed(a, |it| {
            it.with_address(it.host_mask()).with_prefix(it.width)
        })
    }),
    scalar("set_masklen", "inet int4 -> inet", |_, a| {
        Ok(with_prefix(a)?.pack(Kind::Inet))
    }),
    scalar("set_masklen", "cidr int4 -> cidr", |_, a| {
        Ok(with_prefix(a)?.network().pack(Kind::Cidr))
    }),
    scalar("inet_same_family", "inet inet -> bool", |_, a| {
        test(a, |a, b| a.width == b.width)
    }),
    scalar("inet_merge", "inet inet -> cidr", |_, a| {
        let (a, b) = alike(a, "cannot merge addresses from different families")?;
        let common = (a.address ^ b.address).leading_zeros() as u8 - (128 - a.width);
        Ok(a.with_prefix(common.min(a.prefix).min(b.prefix))
            .network()
            .pack(Kind::Cidr))
    }),
    scalar("macaddr8_set7bit", "macaddr8 -> macaddr8", |_, a| {
        bytewise(a, |place, byte, _| if place == 0 { byte | 2 } else { byte })
    }),
];

fn contains(outer: Network, inner: Network) -> bool {
    outer.prefix <= inner.prefix && inner.with_prefix(outer.prefix).network() == outer.network()
}

fn test(arguments: &[Value], holds: fn(Network, Network) -> bool) -> Result<Value> {
    Ok(Value::Bool(holds(
        Network::of(&arguments[0]),
        Network::of(&arguments[1]),
    )))
}

fn changed(arguments: &[Value], change: fn(Network) -> Network) -> Result<Value> {
    Ok(change(Network::of(&arguments[0])).pack(Kind::Inet))
}

fn network(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Network::of(&arguments[0]).network().pack(Kind::Cidr))
}

/// Returns two addresses, or fails with a message unless they have the same family.
fn alike(arguments: &[Value], otherwise: &str) -> Result<(Network, Network)> {
    match (Network::of(&arguments[0]), Network::of(&arguments[1])) {
        (a, b) if a.width == b.width => Ok((a, b)),
        _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, otherwise)),
    }
}

fn bitwise(arguments: &[Value], name: &str, join: fn(u128, u128) -> u128) -> Result<Value> {
    let (a, b) = alike(
        arguments,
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
        .filter(|it| *it <= old.ones());
    Ok(old
        .with_address(address.ok_or_else(out_of_range)?)
        .pack(Kind::Inet))
}

fn with_prefix(arguments: &[Value]) -> Result<Network> {
    let old = Network::of(&arguments[0]);
    match int(&arguments[1])? {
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
    let zeros = |start: &usize| groups[*start..].iter().take_while(|it| **it == 0).count();
    let start = (0..groups.len()).rev().max_by_key(zeros).unwrap_or(0);
    let joined = |groups: &[u16]| {
        groups
            .iter()
            .map(|it| format!("{it:x}"))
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

/// Computes each byte of a hardware address from its place and the bytes of the arguments.
fn bytewise(arguments: &[Value], join: fn(usize, u8, u8) -> u8) -> Result<Value> {
    let first = &arguments[0];
    let last = &arguments[arguments.len() - 1];
    let pairs = mac::bytes(first).iter().zip(mac::bytes(last)).enumerate();
    let bytes: Vec<u8> = pairs.map(|(place, (a, b))| join(place, *a, *b)).collect();
    mac::pack(&bytes, first.kind().unwrap_or(Kind::Macaddr))
}

fn out_of_range() -> Error {
    Error::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        "result is out of range",
    )
}
