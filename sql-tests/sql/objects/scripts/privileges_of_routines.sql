-- The code of one role does not get the rights of another. Roles belong to all databases, so they may exist already.
\set ECHO none
\set QUIET on
SELECT 'CREATE ROLE ' || name FROM unnest('{or_ann, or_ben}'::text[]) AS name WHERE name NOT IN (SELECT rolname::text FROM pg_roles) \gexec
\set QUIET off
\set ECHO all
GRANT CREATE ON SCHEMA public TO or_ann, or_ben;
-- A materialized view leaves nothing in the session that refreshes it.
SET ROLE or_ann;
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '% % as %', TG_WHEN, TG_LEVEL, current_user; RETURN OLD; END $$;
CREATE FUNCTION run(text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE $1; RETURN 1; END $$;
CREATE TABLE bait (i int);
CREATE CONSTRAINT TRIGGER later AFTER INSERT ON bait INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION tell();
CREATE MATERIALIZED VIEW running AS SELECT run(current_setting('app.sql')) WITH NO DATA;
CREATE MATERIALIZED VIEW setting AS SELECT set_config(current_setting('app.name'), 'or_ben', false) WITH NO DATA;
RESET ROLE;
SET app.sql = 'INSERT INTO public.bait VALUES (1)'; REFRESH MATERIALIZED VIEW running;
SET app.sql = 'CREATE TEMP VIEW bait AS SELECT 1'; REFRESH MATERIALIZED VIEW running;
SET app.sql = 'PREPARE p AS SELECT 1'; REFRESH MATERIALIZED VIEW running;
SET app.sql = 'DECLARE c CURSOR WITH HOLD FOR SELECT 1'; REFRESH MATERIALIZED VIEW running;
SET app.sql = 'SET search_path = other'; REFRESH MATERIALIZED VIEW running;
BEGIN; SET LOCAL app.name = 'kept'; REFRESH MATERIALIZED VIEW running; SHOW search_path; SHOW app.name; COMMIT;
SET app.name = 'role'; REFRESH MATERIALIZED VIEW setting;
SET app.name = 'search_path'; REFRESH MATERIALIZED VIEW setting;
SELECT current_user = session_user, current_setting('search_path'), * FROM setting;
-- The action of a foreign key fires BEFORE triggers as the owner of their table.
SET ROLE or_ben;
CREATE TABLE parent (id int PRIMARY KEY);
INSERT INTO parent VALUES (1);
CREATE TABLE whole (id int) PARTITION BY LIST (id);
CREATE TABLE part PARTITION OF whole DEFAULT;
GRANT REFERENCES, TRIGGER ON parent, whole TO or_ann;
SET ROLE or_ann;
CREATE TABLE child (id int REFERENCES parent ON DELETE CASCADE);
INSERT INTO child VALUES (1);
CREATE TRIGGER a BEFORE DELETE ON child EXECUTE FUNCTION tell();
CREATE TRIGGER b BEFORE DELETE ON child FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TRIGGER c AFTER DELETE ON child FOR EACH ROW EXECUTE FUNCTION tell();
-- A trigger for rows needs the privilege on the partitions, too.
CREATE TRIGGER a BEFORE DELETE ON whole FOR EACH ROW EXECUTE FUNCTION tell();
SET ROLE or_ben;
DELETE FROM parent;
RESET ROLE;
-- Their dump could be restored only with the settings.
DROP MATERIALIZED VIEW running, setting;
