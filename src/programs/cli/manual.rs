//! The commands `pyql completions` and `pyql man`. Both follow from the definitions of the flags.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::builder::Resettable;
use clap::{Args, Command};
use clap_complete::Shell;
use pyql_base::error::{Error, Result, SqlState};

use super::run::print_data;

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  # For bash
  pyql completions bash > ~/.local/share/bash-completion/completions/pyql

  # For fish
  pyql completions fish > ~/.config/fish/completions/pyql.fish";

const MAN_EXAMPLES: &str = "\
Examples:
  # After this, \"man pyql-node\" works
  pyql man ~/.local/share/man/man1";

#[derive(Args)]
#[command(after_help = COMPLETIONS_EXAMPLES)]
pub(super) struct Completions {
    /// The shell that reads the script
    shell: Shell,
}

#[derive(Args)]
#[command(after_help = MAN_EXAMPLES)]
pub(super) struct Man {
    /// The directory for the pages, which is created if it is missing
    directory: PathBuf,
}

impl Completions {
    pub(super) fn run(self, mut program: Command) -> Result<()> {
        // The library would panic if standard output were closed.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut program, "pyql", &mut script);
        print_data(&String::from_utf8_lossy(&script));
        Ok(())
    }
}

impl Man {
    pub(super) fn run(self, program: Command) -> Result<()> {
        let mut program = program.disable_help_subcommand(true);
        program.build();
        let written = std::fs::create_dir_all(&self.directory)
            .and_then(|()| write_pages(&program, &self.directory));
        written.map_err(|error| {
            let message = format!("cannot write to {}: {error}", self.directory.display());
            Error::new(SqlState::IO_ERROR, message)
        })
    }
}

/// Writes the pages of a command and of those below it.
fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    let page = clap_mangen::Man::new(command.clone().after_help(Resettable::Reset))
        .source(concat!("pyql ", env!("CARGO_PKG_VERSION")));
    let mut text = Vec::new();
    page.render(&mut text)?;
    // The library would join the lines of the examples.
    if let Some(examples) = command.get_after_help().map(ToString::to_string) {
        writeln!(text, ".SH EXAMPLES\n.nf")?;
        for line in examples.trim_start_matches("Examples:\n").lines() {
            let line = line.strip_prefix("  ").unwrap_or(line);
            let line = line.replace('\\', r"\e").replace('-', r"\-");
            writeln!(text, r"\&{line}")?;
        }
        writeln!(text, ".fi")?;
    }
    std::fs::write(directory.join(page.get_filename()), text)?;
    let mut below = command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set());
    below.try_for_each(|subcommand| write_pages(subcommand, directory))
}
