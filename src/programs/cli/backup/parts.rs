//! Reads the parts of a backup from a store, from standard input or from a snapshot.

use std::io::{ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use pyql_backup::export::Export;
use pyql_backup::format::{BackupPart, DAMAGED, HEADER_BYTES, Header, cut_off, damaged};
use pyql_backup::verify::Verification;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::Runtime;
use pyql_system_views::System;
use tempfile::TempDir;

use super::meter::{Meter, say, say_lacks};
use super::shelf::{END, numbered};
use pyql_store::Store;

pub(crate) enum PartSource<'a> {
    /// A store and a folder.
    Stored(&'a Store, &'a str),
    /// Standard input, with the number of parts that were read.
    Input(u32),
    Snapshot(&'a Arc<Mutex<Export>>, &'a Runtime),
}

impl<'a> PartSource<'a> {
    pub(super) fn of(store: &'a Store, folder: &'a str) -> PartSource<'a> {
        PartSource::Stored(store, folder)
    }

    pub(super) fn of_input() -> PartSource<'a> {
        PartSource::Input(0)
    }

    /// Reads a part and checks its checksum. Standard input can only go forward.
    pub(super) async fn read(&mut self, number: u32) -> Result<(Header, Vec<u8>)> {
        let bytes = match self {
            PartSource::Stored(store, folder) => match store.read(folder, &numbered(number)).await?
            {
                Some(bytes) => bytes,
                None => store.read(folder, END).await?.ok_or_else(cut_off)?,
            },
            PartSource::Snapshot(export, runtime) => {
                let export = Arc::clone(export);
                runtime.blocking(move || export.lock().part(number)).await?
            }
            PartSource::Input(count) => loop {
                let bytes = next_of_input()?;
                *count += 1;
                if *count > number {
                    break bytes;
                }
            },
        };
        match BackupPart::open(&bytes)?.header {
            header if header.number == number => Ok((header, bytes)),
            _ => Err(damaged(format!("part {number} is missing"))),
        }
    }

    /// Reads all parts as a restore does, shows the notes that it would have, and returns the number of
    /// rows. They are collected in a file in `scratch`.
    pub(crate) async fn verify(mut self, scratch: &Path, runtime: &Runtime) -> Result<u64> {
        let system = System::new().schema().clone();
        let mut meter = Meter::new(runtime);
        let directory = scratch_directory(scratch)?;
        let (_, first) = self.read(0).await?;
        let mut verification = Verification::new(
            &BackupPart::open(&first)?,
            system,
            directory.path(),
            runtime,
        )?;
        let head = verification.reader().head.clone();
        while !verification.reader().is_complete() {
            let (header, bytes) = self.read(verification.reader().last.number + 1).await?;
            // That thread has the stack that nested definitions need.
            let add = move || {
                verification
                    .add(&BackupPart::open(&bytes)?)
                    .map(|()| verification)
            };
            verification = runtime.blocking(add).await?;
            meter.show("verifying", (header.rows, head.rows), "rows");
        }
        let notes = runtime.blocking(move || verification.finish()).await?;
        drop(meter);
        say_lacks(&head);
        for note in notes {
            say(&format!("note: in {}/{}, {note}", head.owner, head.name));
        }
        Ok(head.rows)
    }
}

/// Whether an error of [`PartSource::verify`] says that no restore would accept the backup.
pub(crate) fn is_unusable(error: &Error) -> bool {
    [DAMAGED, SqlState::DATA_EXCEPTION].contains(&error.state())
}

/// Creates a directory in `parent`, which is removed when the result is dropped.
pub(crate) fn scratch_directory(parent: &Path) -> Result<TempDir> {
    tempfile::tempdir_in(parent)
        .map_err(|error| Error::new(SqlState::IO_ERROR, format!("{}: {error}", parent.display())))
}

fn next_of_input() -> Result<Vec<u8>> {
    let fill = |bytes: &mut [u8]| {
        std::io::stdin()
            .read_exact(bytes)
            .map_err(|error| match error.kind() {
                ErrorKind::UnexpectedEof => cut_off(),
                _ => Error::new(SqlState::IO_ERROR, format!("standard input: {error}")),
            })
    };
    let mut bytes = vec![0; HEADER_BYTES];
    fill(&mut bytes)?;
    bytes.resize(Header::parse(&bytes)?.1, 0);
    fill(&mut bytes[HEADER_BYTES..])?;
    Ok(bytes)
}
