//! Reads the files in `cases`. A file has cases, and a case has one request or directive per line:
//!
//! ```sql
//! -- year-bound [maria mysql+pg] a bound outside of the range of YEAR
//! -- before: create table car (y year); insert into car values (1999);
//! -- reference: create table car (y smallint); insert into car values (1999);
//! select y from car where y < 9999;
//! ```
//!
//! The case runs once for each mode in the brackets. A mode is the engine of the source (`pg`,
//! `maria`, `mysql` or `lite`), and optionally `+` and the engine of a mirror. `pg` alone means
//! `pg+pg`, and `portable` means the other three sources, with and without a PostgreSQL mirror.
//! With `may-refuse` in the brackets, pyql may refuse the join or a request.
//!
//! | directive | meaning |
//! |---|---|
//! | `before: SQL` | runs in the source before the proxy starts; `before maria mysql:` only in these |
//! | `reference: SQL` | runs in PostgreSQL instead of `before` |
//! | `flags: FLAGS` | more flags for the proxy |
//! | `says: TEXT` | the proxy must print this when it starts, or when it refuses to start |
//! | `direct: QUERY` | reads the source itself |
//! | `pages: QUERY` | reads all pages; `{offset}` in the query replaces `LIMIT 20 OFFSET …` at its end |
//! | `fails SQLSTATE: SQL` | pyql must fail like this, whatever PostgreSQL does |
//! | `returns VALUES: QUERY` | pyql must return these values, where PostgreSQL has no such collation |
//! | `released VALUES: SQL` | runs in the source after the release, which must return these values, or an error with these words |
//! | `restart:` | restarts the proxy |

use std::path::Path;

use crate::harness::scripts;

/// The modes that `portable` stands for.
const PORTABLE: &str = "maria maria+pg mysql mysql+pg lite lite+pg";

/// The engine of a source or a mirror.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Engine {
    Postgres,
    MariaDb,
    Mysql,
    Sqlite,
}

impl Engine {
    fn parse(word: &str) -> Engine {
        match word {
            "pg" => Engine::Postgres,
            "maria" => Engine::MariaDb,
            "mysql" => Engine::Mysql,
            "lite" => Engine::Sqlite,
            _ => panic!("a case names the unknown engine {word:?}"),
        }
    }
}

/// A line of a case that runs while the proxy serves.
#[derive(Clone)]
pub(super) enum Step {
    Request(String),
    Direct(String),
    Pages(String),
    Fails { state: String, sql: String },
    Returns { values: String, sql: String },
    Restart,
}

/// A case in one of its modes.
#[derive(Clone)]
pub(super) struct Case {
    /// The name of the file, without its extension.
    pub(super) file: String,
    pub(super) name: String,
    pub(super) mode: String,
    pub(super) source: Engine,
    pub(super) mirror: Option<Engine>,
    pub(super) may_refuse: bool,
    pub(super) before: Vec<String>,
    pub(super) reference: Vec<String>,
    pub(super) flags: Vec<String>,
    pub(super) says: Vec<String>,
    pub(super) steps: Vec<Step>,
    /// The statements for the released source, each with its answer.
    pub(super) released: Vec<(String, String)>,
}

impl Case {
    fn new(file: &str, name: &str, mode: &str, may_refuse: bool) -> Case {
        let (source, mirror) = match mode.split_once('+') {
            Some((source, mirror)) => (source, Some(mirror)),
            None => (mode, (mode == "pg").then_some(mode)),
        };
        Case {
            file: file.to_owned(),
            name: name.to_owned(),
            mode: mode.to_owned(),
            source: Engine::parse(source),
            mirror: mirror.map(Engine::parse),
            may_refuse,
            before: Vec::new(),
            reference: Vec::new(),
            flags: Vec::new(),
            says: Vec::new(),
            steps: Vec::new(),
            released: Vec::new(),
        }
    }

    /// The name with the mode, such as `year-bound[maria]`.
    pub(super) fn title(&self) -> String {
        format!("{}[{}]", self.name, self.mode)
    }

    fn add_line(&mut self, line: &str) {
        let Some(comment) = line.strip_prefix("--") else {
            return self.steps.push(Step::Request(line.to_owned()));
        };
        let Some((directive, text)) = comment.split_once(':') else {
            return;
        };
        let text = text.trim().to_owned();
        match directive.split_whitespace().collect::<Vec<_>>()[..] {
            ["before"] => self.before.push(text),
            ["before", ref engines @ ..] => {
                let mut engines = engines.iter().map(|word| Engine::parse(word));
                if engines.any(|engine| engine == self.source) {
                    self.before.push(text);
                }
            }
            ["reference"] => self.reference.push(text),
            ["flags"] => self.flags.extend(text.split(' ').map(str::to_owned)),
            ["says"] => self.says.push(text),
            ["direct"] => self.steps.push(Step::Direct(text)),
            ["pages"] => self.steps.push(Step::Pages(text)),
            ["fails", state] => self.steps.push(Step::Fails {
                state: state.to_owned(),
                sql: text,
            }),
            ["returns", ref values @ ..] => self.steps.push(Step::Returns {
                values: values.join(" "),
                sql: text,
            }),
            ["released", ref values @ ..] => self.released.push((text, values.join(" "))),
            ["restart"] => self.steps.push(Step::Restart),
            // A comment begins with a capital letter, so this is a misspelled directive.
            [word] if word.starts_with(char::is_lowercase) => panic!("unknown directive: {line}"),
            _ => {}
        }
    }
}

/// Returns the cases of all files.
pub(super) fn read_all() -> Vec<Case> {
    let files = scripts::find("transparency/cases", "sql");
    files.iter().flat_map(|path| read(path)).collect()
}

fn read(path: &Path) -> Vec<Case> {
    let file = path.file_stem().unwrap_or_default().to_string_lossy();
    let text = std::fs::read_to_string(path).expect("a file of cases can be read");
    let mut cases: Vec<Case> = Vec::new();
    // The modes of the current case begin at this position.
    let mut current = 0;
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some((name, modes)) = heading(line) {
            current = cases.len();
            let may_refuse = modes.contains("may-refuse");
            let modes = modes
                .replace("may-refuse", "")
                .replace("portable", PORTABLE);
            let modes = modes.split_whitespace();
            cases.extend(modes.map(|mode| Case::new(&file, name, mode, may_refuse)));
        } else {
            for case in &mut cases[current..] {
                case.add_line(line);
            }
        }
    }
    cases
}

/// Returns the name and the text in brackets, if the line begins a case.
fn heading(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = line.strip_prefix("-- ")?.split_once(' ')?;
    let (modes, _) = rest.strip_prefix('[')?.split_once(']')?;
    (!name.ends_with(':')).then_some((name, modes))
}
