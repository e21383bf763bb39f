//! A network of hosts, each in its own namespace. The test's namespace is their router, which
//! drops packets without telling anybody. Clients run on the router and reach every host.

use std::io;
use std::process::Command;

/// Five nodes and an endpoint.
pub(super) const HOSTS: usize = 6;

pub(super) const HTTP: u16 = 8080;
pub(super) const PEER: u16 = 7433;

pub(crate) fn address(host: usize) -> String {
    format!("10.7.{host}.2")
}

/// Runs a scenario on the router of a new network, which ends with the scenario's thread. Returns
/// whether the scenario has passed, or is left out for lack of privileges.
pub(crate) fn run(what: String, scenario: impl AsyncFnOnce() + Send + 'static) -> bool {
    for program in ["ip", "nft"] {
        pyql_fixtures::require(program);
    }
    let name = std::thread::current().name().unwrap_or("faults").to_owned();
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        if let Err(error) = enter() {
            return crate::left_out(&format!(
                "{what}, because this process may not make namespaces: {error}"
            ));
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        runtime.expect("threads can start").block_on(scenario());
    });
    thread.expect("threads can start").join().is_ok()
}

/// Moves this thread, and what it starts later, to a new router with mounts of its own. Fails
/// without the privileges for that.
fn enter() -> io::Result<()> {
    pyql_base::platform::testing::enter_router_namespace()?;
    shell("mount --make-rprivate /; mount -t tmpfs pyql-test /run; ip link set lo up")?;
    for host in 0..HOSTS {
        let script = format!(
            "ip netns add host{host}
             ip link add name to{host} up type veth peer name eth0 netns host{host}
             ip address add 10.7.{host}.1/24 dev to{host}
             printf '%s\\n' 'link set lo up' 'link set eth0 up' 'address add {}/24 dev eth0' \
                'route add default via 10.7.{host}.1' | ip -n host{host} -batch -",
            address(host)
        );
        shell(&script).expect("a host can be made");
    }
    nft("add table ip pyql; add chain ip pyql passing { type filter hook forward priority 0; }");
    Ok(())
}

/// A command that runs its arguments on a host, in the same process. Variables may come first.
pub(super) fn on(host: usize) -> Command {
    let mut command = Command::new("nsenter");
    command.args([&format!("--net=/run/netns/host{host}"), "env"]);
    command
}

/// Selects the packets that a host sends.
pub(crate) fn from(host: usize) -> String {
    format!("ip saddr {} ", address(host))
}

/// Selects the packets for a host.
pub(crate) fn to(host: usize) -> String {
    format!("ip daddr {} ", address(host))
}

/// Selects the packets towards a node in the connections that others open.
pub(super) fn calls() -> String {
    format!("tcp dport {PEER} ")
}

/// Selects the packets that a link with a wrong MTU would lose.
pub(super) const LARGE: &str = "meta length > 1400 ";

/// Drops exactly the selected packets from now on.
pub(crate) fn cut(selections: &[String]) {
    let rules: Vec<_> = selections
        .iter()
        .map(|selection| format!("add rule ip pyql passing {selection} drop"))
        .collect();
    nft(&format!(
        "flush chain ip pyql passing; {}",
        rules.join("; ")
    ));
}

/// Leads new connections of other nodes for a node to a port of the router.
pub(super) fn divert(node: usize, port: u16) {
    nft("add chain ip pyql arriving { type nat hook prerouting priority -100; }");
    nft(&format!(
        "add rule ip pyql arriving {} {} redirect to :{port}",
        to(node),
        calls()
    ));
}

fn nft(commands: &str) {
    shell(&format!("nft '{commands}'")).expect("the rules are accepted");
}

pub(super) fn shell(script: &str) -> io::Result<()> {
    let output = Command::new("sh").args(["-ec", script]).output()?;
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr)))
    }
}
