-- The extension moddatetime.
CREATE TABLE t (id int PRIMARY KEY, n int, at timestamptz, local timestamp);
CREATE TRIGGER at BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION moddatetime(at);
CREATE SCHEMA extensions;
CREATE EXTENSION moddatetime SCHEMA extensions;
CREATE TRIGGER at BEFORE UPDATE ON t FOR EACH ROW EXECUTE PROCEDURE extensions.moddatetime(at);
CREATE TRIGGER local BEFORE UPDATE ON t FOR EACH ROW EXECUTE PROCEDURE extensions.moddatetime('local');
INSERT INTO t VALUES (1, 0), (2, 0);
SET TimeZone = 'Asia/Tokyo';
UPDATE t SET n = 1 WHERE id = 1 RETURNING at = now(), local = localtimestamp;
\d t
CREATE TRIGGER wrong BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION extensions.moddatetime(n);
UPDATE t SET n = 2;
DROP TRIGGER wrong ON t;
DROP TRIGGER local ON t;
DROP EXTENSION moddatetime;
BEGIN; DROP EXTENSION moddatetime CASCADE; SELECT count(*) FROM pg_trigger WHERE tgrelid = 't'::regclass; ROLLBACK;
