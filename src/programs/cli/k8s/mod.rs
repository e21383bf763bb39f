//! The command `pyql k8s`: generates objects of Kubernetes, and applies them with kubectl.

mod endpoints;
mod objects;
mod workload;

use std::io::{self, Write};
use std::process::{Command, Stdio};

use clap::{Args, Subcommand};
use pyql_base::error::{Error, Result, SqlState};

use super::run::{print, print_data};

use objects::{
    CPU_PERCENT, ENDPOINTS, Manifest, NODES, REPLICA_CLASS, autoscaler, secret, volume, with_data,
    yaml,
};

const EXAMPLES: &str = "\
Examples:
  # Prepare a Kubernetes cluster for three nodes
  pyql k8s generate-pvs 3
  pyql k8s create-admin-secret PASSWORD

  # Print the objects instead of applying them
  pyql k8s generate-pvs 3 --print";

#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct K8s {
    #[command(subcommand)]
    generator: Generator,
    /// Prints the objects instead of applying them
    #[arg(long, global = true)]
    print: bool,
}

#[derive(Subcommand)]
enum Generator {
    /// Creates PersistentVolumes in directories of the host, numbered from 00.
    #[command(alias = "generate_pvs")]
    #[command(after_help = "Examples:\n  pyql k8s generate-pvs 3")]
    GeneratePvs {
        /// The number of volumes
        #[arg(value_parser = clap::value_parser!(u8).range(1..=100))]
        count: u8,
        /// Creates volumes for external replicas instead of nodes
        #[arg(long)]
        rest: bool,
    },
    /// Applies the Secret with the password of "admin".
    #[command(alias = "create_admin_secret")]
    #[command(after_help = "Examples:\n  pyql k8s create-admin-secret PASSWORD")]
    CreateAdminSecret {
        /// The password of "admin"
        #[arg(env = "PYQL_CLUSTER_INIT_ADMIN_PW", hide_env_values = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        password: String,
    },
    /// Applies the Secret with an admin's join token, which pods then use instead of the password.
    #[command(alias = "create_secret_join_token")]
    #[command(after_help = "Examples:\n  pyql k8s create-secret-join-token TOKEN")]
    CreateSecretJoinToken {
        /// The token, from "pyql tokens create"
        #[arg(env = "PYQL_CLUSTER_JOIN_TOKEN", hide_env_values = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        token: String,
    },
    /// Applies the settings for a database's agents, and writes their StatefulSets to files.
    GeneratePyqlRest(Box<endpoints::Endpoints>),
    /// Applies a HorizontalPodAutoscaler for the nodes.
    #[command(after_help = "Examples:\n  pyql k8s generate-autoscaler --min 3 --max 6")]
    GenerateAutoscaler {
        /// The nodes that always stay: at least 3, and at least the voters of each database
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(3..))]
        min: u16,
        /// The maximum number of nodes
        #[arg(long, value_name = "COUNT")]
        max: u16,
        /// The CPU use to aim at, in percent of the pods' requests
        #[arg(long, value_name = "PERCENT", default_value_t = CPU_PERCENT, value_parser = clap::value_parser!(u16).range(1..))]
        cpu: u16,
    },
}

impl Generator {
    fn manifests(self) -> Result<Vec<Manifest>> {
        Ok(match self {
            Generator::GeneratePvs { count, rest } => {
                let (app, name, class) = if rest {
                    (ENDPOINTS, "pyql-rest-pv", REPLICA_CLASS)
                } else {
                    (NODES, "pyql-pv-volume", "pyql-pv-manual-sc")
                };
                (0..count)
                    .map(|number| volume(app, &format!("{name}-{number:02}"), class))
                    .collect()
            }
            Generator::CreateAdminSecret { password } => vec![secret(
                NODES,
                "pyql-cluster-init-auth",
                &[("PYQL_CLUSTER_INIT_ADMIN_PW", &password)],
            )],
            Generator::CreateSecretJoinToken { token } => vec![secret(
                NODES,
                "pyql-cluster-join-token",
                &[("PYQL_CLUSTER_JOIN_TOKEN", &token)],
            )],
            Generator::GeneratePyqlRest(endpoints) => endpoints.manifests()?,
            Generator::GenerateAutoscaler { min, max, cpu } => {
                if max <= min {
                    let message = format!("--max must be greater than --min, which is {min}");
                    return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                let name = format!("{NODES}-autoscaling");
                let voters = min.to_string();
                let data = [("PYQL_MAX_VOTERS", voters.as_str())];
                let mut manifest = with_data("ConfigMap", NODES, &name, &data, str::to_owned);
                manifest
                    .objects
                    .push(autoscaler(NODES, NODES, [min, max], cpu));
                vec![manifest]
            }
        })
    }
}

impl K8s {
    pub(super) fn run(self) -> Result<()> {
        let failed =
            |what: &str, error| Error::new(SqlState::IO_ERROR, format!("cannot {what}: {error}"));
        let mut applied = Vec::new();
        for Manifest {
            objects,
            file,
            is_applied,
        } in self.generator.manifests()?
        {
            if let Some(file) = file.map(|name| format!("{name}.yaml")) {
                std::fs::write(&file, yaml(&objects))
                    .map_err(|error| failed(&format!("write {file}"), error))?;
                print(&format!("# wrote {file}\n"));
            }
            if is_applied {
                applied.extend(objects);
            }
        }
        let text = yaml(&applied);
        if self.print {
            print_data(&text);
            return Ok(());
        }
        apply(&text).map_err(|error| {
            failed("apply the objects with kubectl", error).hint("--print shows them instead.")
        })
    }
}

fn apply(text: &str) -> io::Result<()> {
    let mut kubectl = Command::new("kubectl")
        .args(["apply", "-f", "-"])
        // Otherwise kubectl would copy secrets into an annotation, and remove the password when
        // the shipped Secret is applied again.
        .args(["--server-side", "--force-conflicts", "--field-manager=pyql"])
        .stdin(Stdio::piped())
        .spawn()?;
    let written = kubectl
        .stdin
        .take()
        .map_or(Ok(()), |mut stdin| stdin.write_all(text.as_bytes()));
    match kubectl.wait()? {
        status if status.success() => written,
        status => Err(io::Error::other(status.to_string())),
    }
}
