//! Sorts the URLs of `--db` and `--mirror` by database, and derives those of created databases.

use pyql_agent::DatabaseLocation;
use pyql_base::error::{Error, Result, SqlState};
pub(super) use pyql_postgres::with_database;

use super::checks::refuse_repeated;
use super::database::Database;
use super::progress::{Creation, ServerCopy};

/// The URLs of a source and its mirrors. They may contain passwords.
#[derive(Clone)]
pub(super) struct Urls {
    /// The name of the source, by which clients find the database.
    pub(super) name: String,
    pub(super) source: String,
    pub(super) mirrors: Vec<String>,
}

impl Urls {
    /// Gives each source its mirrors. Among several sources, a mirror belongs to the source of the same
    /// name, unless it is written `NAME=URL`.
    pub(super) fn group(sources: &[String], mirrors: &[String]) -> Result<Vec<Urls>> {
        let mirrors: Vec<_> = mirrors.iter().map(|text| split_name(text)).collect();
        let urls = sources.iter().map(String::as_str);
        let urls = urls.chain(mirrors.iter().map(|(_, url)| *url));
        let databases = urls.map(Database::new).collect::<Result<Vec<_>>>()?;
        refuse_repeated(&databases)?;

        let mut all: Vec<Urls> = Vec::new();
        for (url, database) in sources.iter().zip(&databases) {
            let name = database.location.login()?.database;
            if all.iter().any(|known| known.name == name) {
                let error = invalid(format!("--db names two databases \"{name}\""));
                return Err(error.hint(
                    "Clients find a database by its name. Give a copy as --mirror, or run another proxy.",
                ));
            }
            all.push(Urls {
                name,
                source: url.clone(),
                mirrors: Vec::new(),
            });
        }
        for ((named, url), mirror) in mirrors.into_iter().zip(&databases[sources.len()..]) {
            let name = match (named, &all[..]) {
                (Some(name), _) => name.to_owned(),
                (None, [only]) => only.name.clone(),
                (None, _) => mirror.location.login()?.database,
            };
            let Some(urls) = all.iter_mut().find(|urls| urls.name == name) else {
                let error = invalid(format!(
                    "{} is a mirror of no --db, because no --db is named \"{name}\"",
                    mirror.name
                ));
                return Err(error.hint("Name its source, as in --mirror shop=URL."));
            };
            urls.mirrors.push(url.to_owned());
        }
        Ok(all)
    }

    /// All sources and mirrors.
    pub(super) fn databases(all: &[Urls]) -> Result<Vec<Database>> {
        let urls = all.iter().flat_map(Urls::all);
        urls.map(|url| Database::new(url)).collect()
    }

    /// The URL of the source, and then those of the mirrors.
    pub(super) fn all(&self) -> impl Iterator<Item = &String> {
        [&self.source].into_iter().chain(&self.mirrors)
    }

    /// The URL through whose server a copy was created; `None` if the flags no longer have that mirror.
    pub(super) fn server_of(&self, copy: &ServerCopy) -> Option<&String> {
        let Some(wanted) = &copy.beside_mirror else {
            return Some(&self.source);
        };
        // 0.6.0 left the host out of the name if the URL has none before its path, as with `hostaddr`.
        let was_named = |own: &Database| {
            let former = own.location.former();
            former.is_some_and(|former| former.refusal.is_none() && former.shown == *wanted)
        };
        let is_wanted = |url: &&String| {
            Database::new(url).is_ok_and(|own| own.name == *wanted || was_named(&own))
        };
        self.mirrors.iter().find(is_wanted)
    }

    /// The URLs of a database that was created beside this database.
    pub(super) fn of_created(&self, name: &str, creation: &Creation) -> Urls {
        let mirrors = creation.copies.iter().skip(1);
        let mirrors =
            mirrors.filter_map(|copy| Some(with_database(self.server_of(copy)?, &copy.name)));
        Urls {
            name: name.to_owned(),
            source: with_database(&self.source, name),
            mirrors: mirrors.collect(),
        }
    }

    pub(super) fn is_postgres(&self) -> bool {
        self.all().all(|url| {
            matches!(
                DatabaseLocation::parse(url),
                Ok(DatabaseLocation::Postgres(_))
            )
        })
    }
}

/// Splits `NAME=URL`. A URL itself has a colon before any equals sign.
fn split_name(text: &str) -> (Option<&str>, &str) {
    match text.split_once('=') {
        Some((name, url)) if !name.contains(':') => (Some(name), url),
        _ => (None, text),
    }
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mirror_counts(sources: &str, mirrors: &str) -> Option<Vec<usize>> {
        let list = |text: &str| -> Vec<_> { text.split(' ').map(str::to_owned).collect() };
        let all = Urls::group(&list(sources), &list(mirrors)).ok()?;
        Some(all.iter().map(|urls| urls.mirrors.len()).collect())
    }

    #[test]
    fn mirror_belongs_to_the_source_that_it_names() {
        let both = "postgres://a@one/shop postgres://a@one/crm";
        for (sources, mirrors, expected) in [
            ("sqlite:shop.db", "sqlite:a=b.db", Some(vec![1])),
            (both, "postgres://a:b=c@two/crm", Some(vec![0, 1])),
            (both, "shop=postgres://a@two/crm", Some(vec![1, 0])),
            (both, "postgres://a@two/copy", None),
            (both, "shop=postgres://a@one/crm", None),
            ("sqlite:a/shop.db sqlite:b/shop.db", "shop=sqlite:c", None),
        ] {
            assert_eq!(mirror_counts(sources, mirrors), expected, "{mirrors}");
        }
    }

    #[test]
    fn created_database_keeps_a_mirror_that_0_6_has_named_without_its_host() {
        let mirrors = ["postgres://a@/shop?hostaddr=127.0.0.1&port=2".to_owned()];
        let all = Urls::group(&["postgres://a@one/shop".to_owned()], &mirrors).unwrap();
        let copy = ServerCopy {
            beside_mirror: Some("PostgreSQL database shop at :2".to_owned()),
            name: "crm".to_owned(),
            identity: None,
        };
        assert_eq!(all[0].server_of(&copy), mirrors.first());
    }

    #[test]
    fn name_of_a_created_database_changes_nothing_else_in_the_url() {
        let name = "a&host=evil/@?";
        for url in [
            "postgres://app:p?w@one/shop",
            "postgres://app@one?dbname=shop&sslmode=disable",
        ] {
            let created = Database::new(&with_database(url, name)).unwrap();
            assert_eq!(
                created.name,
                format!("PostgreSQL database {name} at one:5432")
            );
        }
    }
}
