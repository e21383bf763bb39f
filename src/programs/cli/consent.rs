//! The flags and the questions with which an owner accepts what will stop working.

use clap::Args;
use pyql_base::error::{Error, Result, SqlState};
use pyql_base::terminal::printable;
use pyql_catalog::consent::{Consent, Finding, flags_for};

use crate::secret::{is_interactive, prompt};

/// The flags that give consent by name.
#[derive(Args, Clone)]
pub(crate) struct ConsentFlags {
    /// Accepts that something stops working. Give the name that the report shows in brackets, such as
    /// job:nightly, or a whole kind, such as job. Repeat the flag for more names
    #[arg(long, env = "PYQL_ACCEPT", value_name = "NAME", value_delimiter = ',')]
    accept: Vec<String>,
}

impl ConsentFlags {
    pub(crate) fn consent(&self) -> Consent {
        Consent::new(self.accept.clone())
    }
}

/// Asks a question on the terminal. Without a terminal, the answer is no.
pub(crate) fn confirms(question: &str) -> bool {
    let is_yes = |answer: String| ["y", "yes"].contains(&answer.trim().to_lowercase().as_str());
    is_interactive() && prompt(&format!("{question} [y/N] ")).is_ok_and(is_yes)
}

/// Asks for each name that the consent lacks, until one is declined. Returns the findings that are
/// still not accepted.
pub(crate) fn ask_for(consent: &mut Consent, findings: Vec<Finding>) -> Vec<Finding> {
    let mut missing = consent.missing(findings);
    while let Some(first) = missing.first() {
        let texts = missing
            .iter()
            .filter(|finding| finding.name == first.name)
            .map(|finding| format!("  {}\n", printable(&finding.text)));
        let texts: String = texts.collect();
        if !confirms(&format!("\n{texts}Accept {}?", first.name)) {
            break;
        }
        consent.accept(&first.name);
        missing = consent.missing(missing);
    }
    missing
}

/// Fails unless the flags or the answers on the terminal accept all findings about `subject`.
pub(crate) fn require(consent: &mut Consent, findings: Vec<Finding>, subject: &str) -> Result<()> {
    let missing = ask_for(consent, findings);
    if missing.is_empty() {
        return Ok(());
    }
    let message = format!("{subject} needs your consent, and nothing was changed");
    let hint = format!(
        "The report says what will stop working. To accept that, add: {}",
        flags_for(&missing)
    );
    Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(hint))
}
