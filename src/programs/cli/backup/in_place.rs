//! What a restore does before it changes a source: it shows what is lost, asks the owner, and makes sure
//! that the present state has a backup.

use clap::Args;
use pyql_backup::message::{Approval, ExistingDatabase, JobProgress, RUNS_CODE};
use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::consent::{Consent, Finding, flags_for, names_for};
use uuid::Uuid;

use super::meter::{Meter, say};
use super::node::BackupClient;
use super::shelf::{self, STANDARD};
use super::take::BackupRun;
use crate::consent;
use crate::s3::S3Flags;

/// The flags for a database with a source.
#[derive(Args)]
pub(crate) struct InPlaceFlags {
    /// With --replace, accepts what the restore destroys in a source. Give the name that the report
    /// shows in brackets, such as overwrite or drop:orders, or a whole kind, such as drop. Repeat the
    /// flag for more names
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "replace")]
    accept: Vec<String>,
    /// With --replace, first backs up a database with a source to this directory or s3://BUCKET/PREFIX.
    /// Required unless you restore from the archive that the cluster writes
    #[arg(long, value_name = "STORE", requires = "replace")]
    backup_to: Option<String>,
}

/// How a restore may change a source.
#[derive(Clone, Copy)]
pub(crate) struct Permission<'a> {
    pub(crate) flags: &'a InPlaceFlags,
    pub(crate) s3: &'a S3Flags,
    /// Whether the archive is known to have the database's present state.
    pub(crate) is_archived: bool,
    /// Whether the restored state comes from an archive, which only the holders of its key can write.
    pub(crate) is_authentic: bool,
}

impl Permission<'_> {
    /// Lets the leader check a restore that has all parts, and shows what it would destroy.
    pub(super) async fn check(
        self,
        node: &BackupClient,
        job: Uuid,
        existing: &ExistingDatabase,
        meter: &mut Meter,
    ) -> Result<JobProgress> {
        node.check(job).await?;
        let progress = node.follow(job, meter).await?;
        if let Some(failure) = progress.failure {
            return Err(failure.into());
        }
        let findings = progress.findings.iter();
        for finding in findings.filter(|own| !self.is_authentic || own.name != RUNS_CODE) {
            say(&finding.to_string());
        }
        if !existing.is_empty && !self.is_archived && self.store().is_none() {
            let message = format!(
                "{} has a source, and its present state needs a backup before it is overwritten",
                existing.name
            );
            let mut hint =
                "Nothing was changed. Add --backup-to with a directory or s3://BUCKET/PREFIX"
                    .to_owned();
            let missing = self.consent().missing(progress.findings);
            if !missing.is_empty() {
                hint += &format!(", and {}", flags_for(&missing));
            }
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(hint));
        }
        Ok(progress)
    }

    /// Tells a dry run which flags the restore would need.
    pub(super) fn say_missing(self, findings: &[Finding]) {
        let missing = self.consent().missing(findings.to_vec());
        if !missing.is_empty() {
            say(&format!(
                "the restore will ask for your consent. In a script, add: {}",
                flags_for(&missing)
            ));
        }
    }

    /// Asks for the consent that the flags lack, and takes the backup.
    pub(super) async fn obtain(
        self,
        node: &BackupClient,
        existing: &ExistingDatabase,
        findings: &[Finding],
    ) -> Result<Approval> {
        let subject = format!("the restore of {}", existing.name);
        consent::require(&mut self.consent(), findings.to_vec(), &subject)?;
        let mut saved = None;
        if let Some(address) = self.store() {
            let run = BackupRun {
                node,
                cluster: existing.name.clone(),
                keep: None,
            };
            let store = shelf::open(address, self.s3, &node.runtime)?;
            saved = Some(run.write_to(&store).await?.index);
        }
        // The flags may also accept what the leader only finds once the writers wait.
        let mut accepted = self.flags.accept.clone();
        accepted.extend(names_for(findings).into_iter().map(str::to_owned));
        Ok(Approval {
            accepted,
            saved: if self.is_archived { None } else { saved },
        })
    }

    fn store(&self) -> Option<&str> {
        self.flags
            .backup_to
            .as_deref()
            .filter(|address| *address != STANDARD)
    }

    fn consent(self) -> Consent {
        let mut consent = Consent::new(self.flags.accept.clone());
        if self.is_authentic {
            consent.accept(RUNS_CODE);
        }
        consent
    }
}
