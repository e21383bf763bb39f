-- The schema of a bicycle hire in the form that pg_dump writes: no search path, qualified names, owners,
-- functions before their tables, and partitions, keys and triggers that are added at the end.
SET statement_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
ALTER SCHEMA public OWNER TO postgres;

CREATE DOMAIN public."größe" AS smallint CONSTRAINT size_check CHECK (((VALUE >= 12) AND (VALUE <= 29)));
ALTER DOMAIN public."größe" OWNER TO postgres;
CREATE TYPE public.bike_kind AS ENUM ('city', 'cargo', 'e-bike');
ALTER TYPE public.bike_kind OWNER TO postgres;

CREATE FUNCTION public._listing(text, text) RETURNS text LANGUAGE sql IMMUTABLE
    AS $_$ SELECT coalesce($1 operator(pg_catalog.||) ' / ' operator(pg_catalog.||) $2, $1, $2) $_$;
ALTER FUNCTION public._listing(text, text) OWNER TO postgres;
CREATE FUNCTION public.free_bikes(at_station integer, OUT bike integer) RETURNS SETOF integer LANGUAGE sql
    AS $_$ SELECT bike_id FROM bike WHERE station_id = $1 AND is_free(bike_id) $_$;
CREATE FUNCTION public.is_free(wanted integer) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    open_rides integer;
BEGIN
    SELECT count(ride_id) INTO open_rides FROM bike LEFT JOIN ride USING (bike_id)
    WHERE bike.bike_id = wanted AND ride.ended IS NULL;
    RETURN open_rides = 0;
END $$;
CREATE FUNCTION public.stamp() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN NEW.changed = CURRENT_TIMESTAMP; RETURN NEW; END $$;

SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE SEQUENCE public.rider_rider_id_seq START WITH 1 INCREMENT BY 1 NO MINVALUE NO MAXVALUE CACHE 1;
ALTER TABLE public.rider_rider_id_seq OWNER TO postgres;
CREATE TABLE public.rider (
    rider_id integer DEFAULT nextval('public.rider_rider_id_seq'::regclass) NOT NULL,
    name text NOT NULL,
    country character(2),
    photo bytea,
    changed timestamp with time zone DEFAULT '2020-01-01 00:00:00+00'::timestamp with time zone NOT NULL
);
ALTER TABLE public.rider OWNER TO postgres;
CREATE FUNCTION public.regulars(least_paid numeric) RETURNS SETOF public.rider LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    found_rider record;
BEGIN
    CREATE TEMPORARY TABLE chosen (rider_id integer PRIMARY KEY);
    EXECUTE 'INSERT INTO chosen SELECT rider_id FROM fee GROUP BY 1 HAVING sum(amount) > ' || quote_literal(least_paid);
    FOR found_rider IN EXECUTE 'SELECT rider.* FROM chosen JOIN rider USING (rider_id) ORDER BY 1' LOOP
        RETURN NEXT found_rider;
    END LOOP;
    EXECUTE 'DROP TABLE chosen';
END $$;
CREATE AGGREGATE public.listing(text) (SFUNC = public._listing, STYPE = text);
ALTER AGGREGATE public.listing(text) OWNER TO postgres;

CREATE TABLE public.bike (
    bike_id integer NOT NULL,
    station_id integer NOT NULL,
    model text NOT NULL,
    remark text,
    kind public.bike_kind DEFAULT 'city'::public.bike_kind,
    wheels public."größe",
    rate numeric(4,2) DEFAULT 1.50 NOT NULL,
    extras text[],
    words tsvector NOT NULL
);
CREATE TABLE public.ride (
    ride_id integer NOT NULL,
    bike_id integer NOT NULL,
    rider_id integer NOT NULL,
    began timestamp with time zone NOT NULL,
    ended timestamp with time zone
);
ALTER TABLE public.bike OWNER TO postgres;
ALTER TABLE public.ride OWNER TO postgres;
CREATE TABLE public.fee (
    fee_id integer NOT NULL, rider_id integer NOT NULL, amount numeric(5,2) NOT NULL, paid timestamp with time zone NOT NULL
) PARTITION BY RANGE (paid);
CREATE TABLE public.fee_may (
    fee_id integer NOT NULL, rider_id integer NOT NULL, amount numeric(5,2) NOT NULL, paid timestamp with time zone NOT NULL
);
CREATE TABLE public.fee_june (
    fee_id integer NOT NULL, rider_id integer NOT NULL, amount numeric(5,2) NOT NULL, paid timestamp with time zone NOT NULL
);
CREATE VIEW public.rider_info AS
 SELECT r.rider_id,
    public.listing(DISTINCT (((b.kind)::text || ': '::text) || ( SELECT public.listing(o.model) AS listing
           FROM public.bike o
          WHERE (o.bike_id = b.bike_id)
          GROUP BY o.station_id))) AS bikes
   FROM ((public.rider r
     LEFT JOIN public.ride d ON ((r.rider_id = d.rider_id)))
     LEFT JOIN public.bike b ON ((d.bike_id = b.bike_id)))
  GROUP BY r.rider_id;
ALTER TABLE public.rider_info OWNER TO postgres;
CREATE MATERIALIZED VIEW public.fees_by_country AS
 SELECT r.country, sum(f.amount) AS total
   FROM (public.fee f JOIN public.rider r ON ((f.rider_id = r.rider_id)))
  GROUP BY r.country
  ORDER BY (sum(f.amount)) DESC
  WITH NO DATA;

ALTER TABLE ONLY public.fee ATTACH PARTITION public.fee_may FOR VALUES FROM ('2024-05-01 01:00:00+01') TO ('2024-06-01 01:00:00+01');
ALTER TABLE ONLY public.fee ATTACH PARTITION public.fee_june FOR VALUES FROM ('2024-06-01 01:00:00+01') TO ('2024-07-01 01:00:00+01');
ALTER TABLE ONLY public.rider ADD CONSTRAINT rider_pkey PRIMARY KEY (rider_id);
ALTER TABLE ONLY public.bike ADD CONSTRAINT bike_pkey PRIMARY KEY (bike_id);
ALTER TABLE ONLY public.ride ADD CONSTRAINT ride_pkey PRIMARY KEY (ride_id);
CREATE INDEX bike_words_idx ON public.bike USING gist (words);
CREATE INDEX fee_june_rider_id_idx ON public.fee_june USING btree (rider_id);
CREATE UNIQUE INDEX ride_began_bike_id_idx ON public.ride USING btree (began, bike_id);
CREATE UNIQUE INDEX fees_by_country_idx ON public.fees_by_country USING btree (country);
CREATE TRIGGER bike_words BEFORE INSERT OR UPDATE ON public.bike FOR EACH ROW
    EXECUTE FUNCTION tsvector_update_trigger('words', 'pg_catalog.english', 'model', 'remark');
CREATE TRIGGER stamp BEFORE UPDATE ON public.rider FOR EACH ROW EXECUTE FUNCTION public.stamp();
ALTER TABLE ONLY public.ride ADD CONSTRAINT ride_bike_id_fkey FOREIGN KEY (bike_id) REFERENCES public.bike(bike_id) ON UPDATE CASCADE ON DELETE RESTRICT;
ALTER TABLE ONLY public.fee_may ADD CONSTRAINT fee_may_rider_id_fkey FOREIGN KEY (rider_id) REFERENCES public.rider(rider_id);
REVOKE USAGE ON SCHEMA public FROM PUBLIC;
GRANT ALL ON SCHEMA public TO PUBLIC;

RESET ALL;
INSERT INTO rider (name, country) VALUES ('Ann', 'IS'), ('Bob', 'PE'), ('Cy', 'PE');
INSERT INTO bike (bike_id, station_id, model, remark, kind, wheels, extras) VALUES
    (1, 1, 'Heron', 'The brakes are squeaking', DEFAULT, 28, '{basket,bell}'), (2, 1, 'Mule', NULL, 'cargo', 20, NULL);
INSERT INTO bike (bike_id, station_id, model, wheels) VALUES (3, 2, 'Giraffe', 36);
INSERT INTO ride VALUES (1, 1, 1, '2024-05-02', '2024-05-03'), (2, 2, 1, '2024-05-30', NULL), (3, 1, 2, '2024-06-01', '2024-06-02');
INSERT INTO fee VALUES (1, 1, 4.50, '2024-05-03'), (2, 1, 2, '2024-05-31 23:59'), (3, 2, 1.50, '2024-06-01');
INSERT INTO fee VALUES (4, 1, 1, '2024-07-01');
INSERT INTO fee VALUES (4, 9, 1, '2024-05-05');
UPDATE fee SET paid = '2024-06-03' WHERE fee_id = 1;
UPDATE bike SET bike_id = 7 WHERE bike_id = 1;
SELECT tableoid::regclass, * FROM fee ORDER BY fee_id;
SELECT * FROM bike WHERE words @@ to_tsquery('english', 'squeak');
SELECT * FROM rider_info ORDER BY 1;
REFRESH MATERIALIZED VIEW fees_by_country;
SELECT * FROM fees_by_country ORDER BY 1;
SELECT * FROM free_bikes(1);
SELECT * FROM regulars(2);
UPDATE rider SET changed = '2000-01-01' WHERE rider_id = 1 RETURNING changed = now();
\d+ fee
\d fee_may
\da
