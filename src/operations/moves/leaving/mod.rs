//! The one way out: how every source and mirror is given back to its owner.
//!
//! [`leave`] stops the deliveries, rehearses, refuses each loss that nobody has accepted, and releases.
//! An [`Exit`] carries these steps out:
//! - `cluster` on a leader, for DROP DATABASE, `pyql replicas remove`, `pyql move remove`, the hand-over
//!   and `pyql release --database`;
//! - the command line without a node, for `pyql release --db` and `pyql agent --release`.
//!
//! `departure` logs the release of one replica and completes it, also after a crash of the leader.

mod cluster;
mod departure;
mod scope;

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use pyql_base::error::Result;
use pyql_catalog::consent::{COLUMNS, Consent, Finding, MISSING_WRITES, PRIMARY_KEY};
use pyql_catalog::permit::Permit;
use pyql_engine::release::Losses;
use pyql_types::id::UserId;
use uuid::Uuid;

pub(crate) use departure::remove_mirrors;
pub(crate) use scope::Scope;

use crate::cutover::refuse_unaccepted;
use crate::failure::Failure;

/// A database that is to be released, with the result of its rehearsal.
pub struct Rehearsed {
    /// The endpoint id of the database's replica.
    pub endpoint: Uuid,
    /// Describes the database without its password.
    pub name: String,
    /// Whether the database has brought its own tables.
    pub is_source: bool,
    /// What the database would lack.
    pub losses: Losses,
}

/// Whether a rehearsal before the deliveries were stopped still holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    /// Nothing was written since the rehearsal began.
    Unchanged,
    /// A write may have added to the losses.
    AfterWrites,
}

/// The steps of a release, with or without a running node.
pub trait Exit: Send {
    /// Whether clients cannot write once the deliveries have stopped.
    fn stops_clients(&self) -> bool;

    /// Makes sure that the databases get no more writes.
    fn stop_deliveries(&mut self) -> BoxFuture<'_, Result<Stopped>>;

    /// Finds out what each database would lack. Fails if a release would. Changes nothing.
    fn rehearse(&mut self) -> BoxFuture<'_, Result<Vec<Rehearsed>>>;

    /// Undoes as much as [`Exit::stop_deliveries`] has done.
    fn resume(&mut self) -> BoxFuture<'_, Result<()>>;

    /// Gives the databases back. `permits` has one for each that was rehearsed, in the same order.
    fn release(&mut self, permits: Vec<Permit>) -> BoxFuture<'_, Result<()>>;
}

/// Releases the databases of an exit, and returns what they lack. If `consent` does not cover that, it
/// fails with 55000, and all databases go on as before.
pub async fn leave(exit: &mut dyn Exit, consent: &Consent) -> Result<Vec<Rehearsed>> {
    // Clients must not be stopped for a refusal that can be foreseen.
    let mut foreseen = None;
    if exit.stops_clients() {
        foreseen = Some(check(exit, consent).await?);
    }
    let checked = match (exit.stop_deliveries().await, foreseen) {
        (Ok(Stopped::Unchanged), Some(checked)) => Ok(checked),
        (Ok(_), _) => check(exit, consent).await,
        (Err(error), _) => Err(error),
    };
    match checked {
        Ok((rehearsed, permits)) => exit.release(permits).await.map(|()| rehearsed),
        Err(refusal) => {
            // If this fails, the next leader resumes the deliveries.
            if let Err(error) = exit.resume().await {
                tracing::warn!(%error, "a refused release was not undone yet");
            }
            Err(refusal)
        }
    }
}

/// Makes the checks of [`leave`], and changes nothing.
pub async fn try_leaving(exit: &mut dyn Exit, consent: &Consent) -> Result<Vec<Rehearsed>> {
    Ok(check(exit, consent).await?.0)
}

async fn check(exit: &mut dyn Exit, consent: &Consent) -> Result<(Vec<Rehearsed>, Vec<Permit>)> {
    let rehearsed = exit.rehearse().await?;
    let permits = permits(&rehearsed, consent)?;
    Ok((rehearsed, permits))
}

/// Fails with the names of all losses that need consent and lack it.
fn permits(all: &[Rehearsed], consent: &Consent) -> Result<Vec<Permit>> {
    let has_source = all.iter().any(|database| database.is_source);
    let mut permits = Vec::new();
    let mut unaccepted = Vec::new();
    for database in all {
        let mut findings = database.losses.findings.clone();
        if has_source && !database.is_source {
            findings.retain(harms_mirror);
        }
        if all.len() > 1 {
            for finding in &mut findings {
                finding.text = format!("in {}, {}", database.name, finding.text);
            }
        }
        match Permit::for_release(database.endpoint, consent, findings) {
            Ok(permit) => permits.push(permit),
            Err(missing) => unaccepted.extend(missing),
        }
    }
    refuse_unaccepted("the release", &unaccepted).map_err(Failure::into_error)?;
    Ok(permits)
}

/// Whether a mirror's loss needs consent although the owner gets the source back too, which has all
/// objects. It does if it concerns the mirror's rows, or takes from its tables what they have now.
fn harms_mirror(finding: &Finding) -> bool {
    [COLUMNS, MISSING_WRITES, PRIMARY_KEY].contains(&finding.kind())
}

impl Rehearsed {
    /// The roles whose privileges all of these databases get as mirrors.
    pub fn roles(all: &[Rehearsed]) -> BTreeSet<UserId> {
        let each = all.iter().map(|database| database.losses.roles.clone());
        each.reduce(|common, more| &common & &more)
            .unwrap_or_default()
    }

    /// A line for the owner about each loss.
    pub fn notes(&self) -> Vec<String> {
        let lines = self.losses.lines();
        lines
            .map(|line| format!("in {}, {line}", self.name))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use pyql_catalog::consent::MISSING_OBJECTS;

    use super::*;

    fn database(is_source: bool, kinds: &[&str]) -> Rehearsed {
        let mut losses = Losses::default();
        for kind in kinds {
            losses.add(kind, "", format!("{kind} is lost"));
        }
        Rehearsed {
            endpoint: Uuid::nil(),
            name: "shop".to_owned(),
            is_source,
            losses,
        }
    }

    #[test]
    fn released_source_excuses_only_the_objects_that_a_mirror_lacks() {
        let nothing = Consent::default();
        let mirror = |kind| database(false, &[kind]);
        let source = || database(true, &[]);
        assert!(permits(&[mirror(MISSING_OBJECTS)], &nothing).is_err());
        assert!(permits(&[source(), mirror(MISSING_OBJECTS)], &nothing).is_ok());
        assert!(permits(&[database(true, &[MISSING_OBJECTS])], &nothing).is_err());
        for kind in [COLUMNS, MISSING_WRITES, PRIMARY_KEY] {
            let both = [source(), mirror(kind)];
            assert!(permits(&both, &nothing).is_err(), "{kind}");
            let permitted = permits(&both, &Consent::new(vec![kind.to_owned()]));
            assert!(permitted.is_ok_and(|permits| permits.len() == 2), "{kind}");
        }
    }
}
