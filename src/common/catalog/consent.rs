//! Consent by name. Whatever stops working because of a step is a [`Finding`], and the step is only
//! taken once the owner's [`Consent`] covers all findings.
//!
//! Consent belongs to the command that gives it, and is not stored.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

/// The name of all triggers, constraints and settings of a source that a cutover sets aside.
pub const SOURCE_RULES: &str = "source-rules";

/// The name of the views that return other rows after a cutover or a release than before.
pub const DIFFERENT_VIEWS: &str = "different-views";

/// The name of the end of native mode, which a new replica causes.
pub const END_NATIVE_MODE: &str = "end-native-mode";

/// The name of all objects, constraints and defaults that a released mirror lacks.
pub const MISSING_OBJECTS: &str = "missing-objects";

/// The maximum number of names of one kind that an error recommends. Beyond that it names the kind.
const NAMES_OF_KIND_MAX: usize = 10;

/// Something that will stop working, or will work differently.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Finding {
    /// The name by which the owner accepts it: `KIND` or `KIND:OBJECT`. Scripts contain these names,
    /// so they must not change. Several findings may share a name.
    pub name: String,
    /// Names the object, what happens to it, and what the owner can do instead.
    pub text: String,
}

/// The names and kinds of the findings that the owner accepts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Consent(BTreeSet<String>);

impl Finding {
    /// Creates a finding with a name such as `job:nightly`, or only `job` if `object` is empty.
    /// Characters that would need quotes in a shell or in a list become `_`.
    pub fn new(kind: &str, object: &str, text: String) -> Finding {
        let is_plain = |character: char| character.is_alphanumeric() || "_-.".contains(character);
        let name = if object.is_empty() {
            kind.to_owned()
        } else {
            let object = object.replace(|character: char| !is_plain(character), "_");
            format!("{kind}:{object}")
        };
        Finding { name, text }
    }

    /// The name without its object.
    pub fn kind(&self) -> &str {
        self.name
            .split_once(':')
            .map_or(self.name.as_str(), |(kind, _)| kind)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}", self.name, self.text)
    }
}

impl Consent {
    /// The consent that `--accept` gives.
    pub fn new(names: Vec<String>) -> Consent {
        Consent(names.into_iter().collect())
    }

    /// Adds the name of a finding, or a whole kind.
    pub fn accept(&mut self, name: &str) {
        self.0.insert(name.to_owned());
    }

    /// Whether a name or a kind is accepted.
    pub fn accepts(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// The accepted names and kinds.
    pub fn names(&self) -> Vec<String> {
        self.0.iter().cloned().collect()
    }

    /// Returns the findings that are accepted neither by their name nor by their kind.
    pub fn missing(&self, mut findings: Vec<Finding>) -> Vec<Finding> {
        findings.retain(|finding| !self.accepts(&finding.name) && !self.accepts(finding.kind()));
        findings
    }
}

/// The names that accept the findings, without repetitions.
pub fn names_for(findings: &[Finding]) -> Vec<&str> {
    let mut kinds: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for finding in findings {
        let names = kinds.entry(finding.kind()).or_default();
        names.insert(&finding.name);
    }
    let mut all = Vec::new();
    for (kind, names) in kinds {
        if names.len() > NAMES_OF_KIND_MAX {
            all.push(kind);
        } else {
            all.extend(names);
        }
    }
    all
}

/// The flags that accept the findings, ready to be pasted into a shell.
pub fn flags_for(findings: &[Finding]) -> String {
    let names = names_for(findings).into_iter();
    let flags = names.map(|name| format!("--accept {name}"));
    flags.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_is_accepted_by_its_name_or_its_kind() {
        let findings = vec![
            Finding::new("job", "a b;$c", String::new()),
            Finding::new("job", "nightly", String::new()),
            Finding::new(SOURCE_RULES, "", String::new()),
        ];
        let lacking = |names: &[&str]| {
            let names = names.iter().map(|name| name.to_string()).collect();
            flags_for(&Consent::new(names).missing(findings.clone()))
        };
        assert_eq!(
            lacking(&["nightly", "job:"]),
            "--accept job:a_b__c --accept job:nightly --accept source-rules"
        );
        assert_eq!(
            lacking(&["job:nightly", "source-rules"]),
            "--accept job:a_b__c"
        );
        assert_eq!(lacking(&["job", "source-rules"]), "");
    }
}
