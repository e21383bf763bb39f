"""Compares schemas by reading most catalogs, and writes the migration between them."""

from common import Site, run

OLD = """
CREATE TYPE state AS ENUM ('new', 'done');
CREATE TABLE people (id serial PRIMARY KEY, name varchar(20), dropped int);
CREATE TABLE tasks (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, person int REFERENCES people, state state);
"""

CHANGES = """
ALTER TABLE people ALTER name TYPE varchar(40), DROP dropped, ADD age int NOT NULL DEFAULT 1 CHECK (age > 0);
CREATE UNIQUE INDEX by_name ON people (lower(name));
CREATE VIEW adults AS SELECT id, name FROM people WHERE age >= 18;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER touch BEFORE UPDATE ON tasks FOR EACH ROW EXECUTE FUNCTION touch();
CREATE POLICY own ON tasks USING (person > 0);
CREATE SCHEMA archive;
CREATE TABLE archive.tasks (id bigint, at date) PARTITION BY RANGE (at);
CREATE TABLE archive.tasks_rest PARTITION OF archive.tasks DEFAULT;
"""


def sql(site, text):
    run("psql", "-Xq", "--set=ON_ERROR_STOP=1", site.database, input=text)


def schema(site):
    return [it for it in run("pg_dump", "--schema-only", site.database).splitlines() if "restrict " not in it]


def install(site):
    sql(site, OLD + CHANGES)


def use(site):
    old = Site(f"{site.database}_old", site.directory, site.round)
    sql(site, f"CREATE DATABASE {old.database}")
    sql(old, OLD)
    urls = [it.url("postgresql+psycopg2") for it in (old, site)]
    # The status is 2 if the schemas differ.
    run("sh", "-c", 'migra --unsafe "$@" >migration.sql; test $? = 2', "sh", *urls, cwd=site.directory)
    sql(old, (site.directory / "migration.sql").read_text())
    run("migra", "--with-privileges", *urls)
    assert schema(old) == schema(site)
