//! The results of checks, and the report about them.

use pyql_base::shell::shell_word;
use pyql_base::terminal::printable;
use serde::{Deserialize, Serialize};

/// The number of names, similar findings or commands that a finding spells out.
const LISTED_MAX: usize = 3;

/// The number of characters at which the report wraps an impact or a next step.
const PARAGRAPH_WIDTH: usize = 76;

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The check has found nothing to do.
    #[default]
    Ok,
    /// Clients are served, but not as safely as they could be, or not for long.
    Warning,
    /// Clients are affected, or nothing changes without an operator.
    Problem,
}

/// One cause of trouble with its impact and the next step, or the note that a check has passed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Finding {
    /// How urgently an operator should act.
    pub severity: Severity,
    /// The name of the check, such as `disks`.
    pub(super) check: String,
    pub(super) text: String,
    /// The same trouble on other nodes or in other databases.
    pub(super) similar: Vec<String>,
    /// What it means for clients.
    pub(super) impact: String,
    /// The next step.
    pub(super) advice: String,
    /// Shell commands for the next step. Whoever shows them appends `--url` and `--user`.
    pub(super) commands: Vec<String>,
    /// The addresses or endpoint ids whose replicas are out of sync for this cause, and need no finding of their own.
    #[serde(skip)]
    pub(super) explains: Vec<String>,
}

impl Finding {
    pub(super) fn ok(text: impl Into<String>) -> Finding {
        Finding {
            text: text.into(),
            ..Finding::default()
        }
    }

    pub(super) fn warning(text: String, impact: &str, advice: &str) -> Finding {
        Finding {
            severity: Severity::Warning,
            impact: impact.to_owned(),
            advice: advice.to_owned(),
            ..Finding::ok(text)
        }
    }

    pub(super) fn problem(text: String, impact: &str, advice: &str) -> Finding {
        Finding {
            severity: Severity::Problem,
            ..Finding::warning(text, impact, advice)
        }
    }

    pub(super) fn with_commands(mut self, commands: impl IntoIterator<Item = String>) -> Finding {
        self.commands.extend(commands);
        self
    }

    pub(super) fn explaining(mut self, address: &str) -> Finding {
        self.explains.push(address.to_owned());
        self
    }

    fn kind(&self) -> (Severity, &str, &str) {
        (self.severity, &self.impact, &self.advice)
    }
}

/// Returns the findings of a check, or if there are none, a finding that says what is fine.
pub(super) fn or_ok(mut findings: Vec<Finding>, fine: impl Into<String>) -> Vec<Finding> {
    if findings.is_empty() {
        findings.push(Finding::ok(fine));
    }
    findings
}

/// Merges the findings of a check that have the same impact and the same next step.
pub(super) fn merged(check: &str, findings: Vec<Finding>) -> Vec<Finding> {
    let mut merged: Vec<Finding> = Vec::new();
    for finding in findings {
        let Some(first) = merged
            .iter_mut()
            .find(|other| other.kind() == finding.kind())
        else {
            merged.push(Finding {
                check: check.to_owned(),
                ..finding
            });
            continue;
        };
        first.explains.extend(finding.explains);
        // Several nodes may report the same thing.
        if first.text != finding.text && !first.similar.contains(&finding.text) {
            first.similar.push(finding.text);
            first.commands.extend(finding.commands);
        }
    }
    for finding in &mut merged {
        finding.commands.truncate(LISTED_MAX);
        if finding.similar.len() >= LISTED_MAX {
            let omitted = finding.similar.split_off(LISTED_MAX - 1).len();
            finding.similar.push(format!("and {omitted} more"));
        }
    }
    merged
}

/// Returns `1 node` or `2 nodes`.
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns `database a`, or `100 databases (a, b, c and 97 more)`.
pub(super) fn databases<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut names: Vec<_> = names.into_iter().map(String::as_str).collect();
    names.sort_unstable();
    let count = names.len();
    names.truncate(LISTED_MAX);
    let listed = names.join(", ");
    match count {
        1 => format!("database {listed}"),
        _ if count <= LISTED_MAX => format!("{count} databases ({listed})"),
        _ => format!(
            "{count} databases ({listed} and {} more)",
            count - LISTED_MAX
        ),
    }
}

/// Quotes a name for a command. Users choose the names and admins paste them, so a name that would
/// be taken for a flag, or that a terminal would not show, gets no command.
pub(super) fn argument(name: &str) -> Option<String> {
    (!name.starts_with('-') && !name.contains(char::is_control)).then(|| shell_word(name))
}

/// Formats findings for a terminal. Their commands connect to `url` as `user`.
pub fn report(findings: &[Finding], url: &str, user: &str) -> String {
    let login = format!("--url {} --user {}", shell_word(url), shell_word(user));
    let mut report = String::new();
    for finding in findings {
        let severity = match finding.severity {
            Severity::Ok => "ok",
            Severity::Warning => "WARNING",
            Severity::Problem => "PROBLEM",
        };
        let mut details = finding.similar.clone();
        details.extend(paragraph("Impact:", &finding.impact));
        details.extend(paragraph("Next step:", &finding.advice));
        details.extend(
            finding
                .commands
                .iter()
                .map(|command| format!("  {command} {login}")),
        );
        let first = format!("{severity:9}{:14}{}", finding.check, finding.text);
        let details = details.iter().map(|detail| format!("{:23}{detail}", ""));
        for line in std::iter::once(first).chain(details) {
            // Names and reasons must not control the terminal.
            report.push_str(&printable(&line));
            report.push('\n');
        }
    }
    report
}

/// Wraps a text, but not within a command in backticks. An empty text has no lines.
fn paragraph(label: &str, text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = label.to_owned();
    for word in text.split(' ') {
        let is_outside_command = line.matches('`').count().is_multiple_of(2);
        if line.len() + word.len() >= PARAGRAPH_WIDTH && is_outside_command {
            lines.push(std::mem::take(&mut line));
        } else {
            line.push(' ');
        }
        line.push_str(word);
    }
    lines.extend((!text.is_empty()).then_some(line));
    lines
}
