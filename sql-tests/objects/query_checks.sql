-- Values and errors of queries, settings and cursors in less common cases.
\set VERBOSITY sqlstate

-- Zones that are named like an abbreviation.
SET TIME ZONE 'GMT';
SELECT to_char(timestamptz '2024-07-01 12:00+00', 'HH24 TZ');
SET TIME ZONE 'est';
SELECT to_char(timestamptz '2024-07-01 12:00+00', 'HH24 TZ tz');
SET TIME ZONE 'MST';
SELECT to_char(timestamptz '2024-07-01 12:00+00', 'HH24 TZ');
SET TIME ZONE 'HST';
SELECT to_char(timestamptz '2024-07-01 12:00+00', 'HH24 TZ');
RESET TIME ZONE;
