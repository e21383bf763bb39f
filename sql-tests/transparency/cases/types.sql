-- Types that pyql does not know, values that it stores in another form, and the imported catalog.

-- unknown-unaccepted [pg may-refuse] each unknown type needs consent by name
-- before: create domain command as cid; create table s (id int primary key, b xid, a command[]);
-- flags: --accept=unknown-type:xid
-- says: --accept unknown-type:cid

-- server-types-read [pg] values are read and copied, also inside of other types
-- before: create domain area as polygon not null; create type spot as (name text, b box, c circle[]); create domain spots as spot[];
-- before: create table s (id int primary key, b box, bs box[], a area, areas area[], p spot, ps spots, n int);
-- before: insert into s values (1, '((0,0),(1.5,0.1))', '{(1,1),(0,0);NULL;(2,2),(1,1)}', '((0,0),(1,1),(2,0))', array['((0,0),(1,1))'::area], row('a b', box '(1,1),(0,0)', array[circle '<(0,0),1>']), array[row('x', box '(3,3),(0,0)', null)::spot], 0), (2, null, '{}', '((1,1))', null, row(null, null, null), null, 0);
select * from s;
select * from s where id = 1;
select b::text, bs::text, bs[1], cardinality(bs), a::text, (p).b, (p).name, ps[1], pg_typeof(b), pg_typeof(areas) from s;
select id from s where b is null;
select id, u from s, unnest(bs) u;
select count(b), array_agg(b order by id) from s;
select format_type(atttypid, atttypmod) from pg_attribute where attrelid = 's'::regclass and attnum > 0 order by attnum;
update s set n = 1;
insert into s select id + 10, b, bs, a, areas, p, ps, n from s returning *;
update s set b = bs[3] where id = 11 returning b;
update s set bs = bs[1:2], p.name = 'new' where id = 1;
begin; update s set b = null where id = 1; select * from s order by id; commit;
insert into s (id) values (3);
-- restart:
delete from s where id = 12;
select * from s;
create table copied as select id, b, bs, p from s;
alter table s add other box;
update s set other = b;
select * from copied join s using (id);

-- unknown-refused [pg] nothing interprets a value, and no value is entered
-- before: create type spot as (b xid); create domain command as cid; create table s (id int primary key, b xid, bs xid[], p spot, a command); insert into s values (1, '7', '{7}', row('7'), '8');
-- flags: --accept=unknown-type:xid,unknown-type:cid
-- says: column b of table s needs type xid
insert into s select 3, b, bs, p, a from s returning *;
-- fails 0A000: insert into s (id, b) values (2, 'nonsense')
-- fails 0A000: insert into s (id, b) values (2, '7')
-- fails 0A000: insert into s (id, bs) values (2, '{nonsense}')
-- fails 0A000: insert into s (id, p) values (2, '(nonsense)')
-- fails 0A000: insert into s (id, p) values (2, row('nonsense'))
-- fails 0A000: insert into s (id, a) values (2, 'nonsense')
-- fails 0A000: update s set b = b::text::xid
-- fails 42804: update s set b = id::text
-- fails 0A000: update s set bs = array['nonsense']::xid[]
-- fails 0A000: update s set bs = string_to_array(id::text, ',')::xid[]
-- fails 0A000: update s set p = ('(' || id || ')')::spot
-- fails 0A000: update s set p = json_populate_record(p, '{"b": "nonsense"}')
-- fails 0A000: update s set b = (select b from jsonb_to_record('{"b": "nonsense"}') as r (b xid))
-- fails 0A000: do $$ declare t text := 'nonsense'; v xid; begin v := t; update s set b = v; end $$
-- fails 0A000: alter table s add c xid default 'nonsense'
-- fails 0A000: alter table s alter b set default 'nonsense'
-- fails 0A000: select id from s where b = '7'
-- fails 0A000: select id from s where b in (select b from s)
-- fails 0A000: select id from s where b = any (bs)
-- fails 0A000: select id from s where b is distinct from bs[1]
-- fails 0A000: select id from s x where x = x
-- fails 0A000: select id from s where (id, b) = (1, b)
-- fails 0A000: select case b when b then 1 end from s
-- fails 0A000: select nullif(b, b) from s
-- fails 0A000: select 1 from s x join s y using (b)
-- fails 0A000: select distinct bs from s
-- fails 0A000: select p from s union select p from s
-- fails 0A000: select id from s order by a
-- fails 0A000: select count(*) from s group by b
-- fails 0A000: select rank() over (partition by b) from s
-- fails 0A000: select array_position(bs, b) from s
-- fails 0A000: select age(b) from s
-- fails 0A000: select length(b) from s
-- fails 0A000: create unique index on s (b)
select * from s;

-- unknown-extension [pg] the types of an extension without approval, with the index and the constraint that the source keeps
-- before: create extension cube; create extension isn; create table e (id int primary key, c cube, i isbn13 unique, n int); create index on e using gist (c); insert into e values (1, '(1,2),(3,4)', '978-0-393-04002-9', 0);
-- flags: --accept=extension:cube,extension:isn,source-rules
select * from e;
update e set n = 1 returning *;
insert into e (id, c) select 2, c from e;
insert into e (id, i) select 3, i from e where id = 1;
-- fails 42501: select id from e where c = '(1,2),(3,4)'
-- fails 0A000: alter type cube rename to other
-- fails 42501: update e set i = '0-393-04002-X'
select * from e;

-- unknown-keyless [pg] rows without a key are found by values that have no equality, or a loose one
-- before: create table k (b box, p path, l lseg[], n int); insert into k values ('(1,4),(0,0)', '[(0,0),(1,1)]', array[lseg '[(0,0),(1,1)]'], 1), ('(2,2),(0,0)', '[(0,0),(2,2)]', array[lseg '[(0,0),(1,1)]'], 1);
-- flags: --accept=unknown-type
update k set n = 2 where b::text = '(2,2),(0,0)';
select * from k;
delete from k where n = 1;
insert into k select * from k;
select * from k;

-- unknown-catalog-types [pg] built-in types that only expressions can have in pyql
-- before: create table r (id int primary key, t regclass, j jsonpath, x pg_lsn, n int); insert into r values (1, 'r', '$.a', '0/1', 0);
-- flags: --accept=unknown-type
update r set n = 1;
select id, j, x, n from r;
insert into r select 2, t, j, x, n from r;
-- direct: select * from r order by id

-- unknown-key [pg may-refuse] a primary key of an unknown type refuses the join
-- before: create extension isn; create table book (i isbn13 primary key);
-- flags: --accept=unknown-type,source-rules
-- says: a key for type isbn13

-- unknown-to-text [pg] the owner converts such columns to text
-- before: create domain area as polygon; create type spot as (b box); create table s (id int primary key, b box, bs box[], a area, p spot); insert into s values (1, '(1,1),(0,0)', '{(1,1),(0,0);(2,2),(0,0)}', '((0,0),(1,1))', row('(1,1),(0,0)'));
-- flags: --accept=unknown-type
alter table s alter b type text;
alter table s alter bs type text[], alter a type varchar(40), alter p type text using p::text;
update s set b = b || '!' where b = '(1,1),(0,0)';
select * from s;

-- padding [pg] char(n) keeps its padding in the rows that the transaction has written
-- before: create domain tag as char(4); create type pair as (c char(3), n int); create table item (id int primary key, code char(6), codes char(3)[], t tag, p pair, free bpchar, n int); insert into item values (1, 'ab', '{a,bc}', 'x', '(a,1)', 'a  ', 0), (2, 'cd', '{}', 'y', null, 'b', 0); create table export (line text);
begin; update item set n = 1 where id = 1; insert into export select concat(code, codes, t, p, free, n) from item; commit;
begin; insert into item values (3, 'e', '{f}', 'g', '(h,2)', 'i', 0); select to_json(code), octet_length(code), octet_length(t), code like 'e %', format('%s|', codes[1]), array[code], row(code), octet_length(free) from item order by id; commit;
select * from export;

-- padding-portable [portable] the same in other engines
-- before: create table item (id int primary key, n int); create table export (line text);
alter table item add code char(6);
insert into item values (1, 0, 'ab');
begin; update item set n = 1; insert into export select concat(code, n) from item; commit;
select * from export;

-- partition-order [pg] partitions keep their own order of columns
-- before: create table p (id int primary key, v int check (v > 0), w text default 'w', g int generated always as (v * 2) stored) partition by range (id); create index on p (v);
-- before: create table part (w text, g int generated always as (v * 2) stored, v int constraint p_v_check check (v > 0), id int primary key); alter table p attach partition part for values from (0) to (10);
-- before: create table mid (v int constraint p_v_check check (v > 0), id int not null, w text, g int generated always as (v * 2) stored) partition by hash (id); create table leaf partition of mid for values with (modulus 1, remainder 0); alter table p attach partition mid default; insert into p values (2, 20), (12, 120);
insert into part values ('a', default, 100, 1);
insert into leaf values (110, 11);
insert into mid values (130, 13, 'c');
insert into part values ('a', default, -1, 3);
insert into part (id, v) values (4, 4);
update p set id = 14 where id = 2;
alter table p add later int default 5;
select * from p;
select * from part;
select * from mid;
select leaf from leaf;
-- fails 0A000: create table other partition of p columns (v, id) for values from (20) to (30)

-- infinite-interval [pg may-refuse] an infinite interval from the server is not read as a number
-- before: create table lease (id int primary key, a timestamp, b timestamp, i interval); insert into lease values (1, '2024-01-01', 'infinity', '1 day');
select b - a from lease;
select a - b from lease;
select array[b - a], row(b - a) from lease;
select age(b, a), i * 'infinity'::float8 from lease;
select max(b - a) from lease;
update lease set i = b - a;
insert into lease (id, i) select 2, b - a from lease;
select * from lease;

-- infinite-interval-stored [pg may-refuse] a stored infinite interval refuses the join
-- before: create type term as (t timestamp, i interval); create table lease (id int primary key, i interval, l interval[], t term); insert into lease values (1, 'infinity', '{-infinity}', '(infinity,infinity)');
-- says: column i of table lease: it has an infinite interval
-- says: column l of table lease: it has an infinite interval
-- says: column t of table lease: it has an infinite interval

-- infinite-timestamp-stored [pg] an infinite timestamp beside an interval does not
-- before: create type term as (t timestamp, i interval); create table lease (id int primary key, t term); insert into lease values (1, '(infinity,1 day)');
select * from lease;

-- enum-functions [pg] no function compares the text of an enum or of citext
-- before: create extension citext; create type prio as enum ('low', 'mid', 'high'); create domain urgency as prio; create table k (id int primary key, e prio, es prio[], u urgency, c citext); insert into k values (1, 'high', '{low,high}', 'mid', 'B'), (2, 'low', '{mid}', 'high', 'a');
select width_bucket(e, array['low', 'mid', 'high']::prio[]) from k;
select id, width_bucket(u::prio, es) from k;
select id, width_bucket(c, array['a', 'b', 'c']::citext[]) from k;
select id, array_larger(es, '{mid}'), array_smaller(es, '{mid}') from k;
select id, es < '{mid}', e < any (es), greatest(e, 'mid'), row(e, 1) < row('mid'::prio, 1) from k;
select id, array_position(es, e), array_remove(es, e), es @> array[e], es || e, e = any (es) from k;
select min(e), max(es), mode() within group (order by e), percentile_disc(0.1) within group (order by e) from k;
select rank('mid') within group (order by e), array_agg(distinct e), json_agg(e order by e) from k;
select id, concat(e, c), to_json(es), format('%s', e), array_to_string(es, '-'), e || '!', max(e) over (order by id) from k;
select id from k order by row(e, id);

-- regex-in-c [pg] under the collation "C", only ASCII has letters
-- before: create table w (id int primary key, s text collate "C", d text, p text); insert into w values (1, 'a b', 'é f', '\w+'), (2, 'é Ö', 'ö', 'ö');
select regexp_replace(s, '\s+', '') from w;
select id, regexp_replace(s, '\w', '_', 'g'), s ~ '[[:alpha:]]', s ~* 'ö', s !~ '\w', substring(s from '\w+') from w;
select id, s ~ (p collate "C"), s ~ any (array['\w', 'x']), s similar to '\w%', regexp_split_to_array(s, '\W') from w;
select id, regexp_match(d collate "C", '\w'), regexp_match(d, '\w'), regexp_count(lower(d), '\w' collate "POSIX") from w;
select id, m from w, regexp_matches(s, '\w', 'g') m;
select id, regexp_like(s, '\mÖ'), regexp_instr(s, '\w'), regexp_substr(s, '\w') from w;
select regexp_replace('é a' collate "C", '\w', '_', 'g') from w;
update w set s = regexp_replace(s, '\s', '-') where s ~ '\s' returning s;

-- catalog-equal [pg] the comparison of catalogs accepts unusual names, types and defaults
-- before: create schema "A b"; create type "A b"."E" as enum ('a'); create type public.text as (x int); create domain nn as int not null default 3;
-- before: create table "A b"."T.x" ("C d" "A b"."E"[], gone int, t public.text, n nn, i interval second(2), b bpchar, bits "bit", x numeric(5,-2), m int[][], s information_schema.sql_identifier, v varchar(3) default null, id int primary key deferrable); alter table "A b"."T.x" drop gone;
-- before: create view v (a, b) as select 1, 'x'::varchar(3) union select id, 'y' from "A b"."T.x"; create table nothing ();
insert into "A b"."T.x" (id) values (1);
select * from "A b"."T.x";
select * from v;

-- extensions-elsewhere [pg] the operators of keys are in a schema that the search path lacks
-- before: create schema ext; create extension citext schema ext; create extension hstore schema ext;
-- before: create table person (mail ext.citext primary key, tags ext.hstore unique); create table post (id int primary key, mail ext.citext references person on delete cascade);
-- before: insert into person values ('Ann@x', 'a=>1'), ('Ben@x', null); insert into post values (1, 'ann@X');
set search_path = public, ext;
insert into person values ('Cem@x', 'c=>1');
insert into person values ('cem@X', null);
insert into person values ('Dan@x', 'a=>1');
insert into post values (2, 'BEN@x');
select mail from person where mail = 'ANN@X' or tags = 'c=>1' order by 1;
select id from post where mail = 'Ann@x';
update person set tags = 'b=>2' where mail = 'ben@x';
delete from person where mail = 'ANN@x';
select * from post;

-- settings-of-the-source [pg] the database's settings would change what pyql's statements mean
-- before: create table t (id serial primary key, a text[]); do $$ begin execute format('alter database %1$I set array_nulls = off; alter database %1$I set quote_all_identifiers = on', current_database()); end $$;
-- reference: create table t (id serial primary key, a text[]);
-- flags: --accept=source-rules
insert into t (a) values (array[null, 'NULL']);
-- direct: select id, a[1] is null, a[2] from t;

-- padded-key-unaccepted [pg may-refuse] trailing blanks in a key of plain bpchar need consent
-- before: create domain code as bpchar; create table a (id code primary key); create table b (id int primary key, a bpchar references a); insert into a values ('k '); insert into b values (1, 'k  ');
-- says: --accept padded-key:a --accept padded-key:b

-- padded-key [pg] a key of plain bpchar refuses new trailing blanks, and keeps those that it has
-- before: create table a (id bpchar primary key, n int); insert into a values ('k  ', 1); create table c (id char(2) primary key, v varchar(3) unique); insert into c values ('x', 'y ');
-- flags: --accept=padded-key:a
-- fails 0A000: insert into a values ('l ', 2)
insert into a values ('l', 2);
-- fails 0A000: update a set id = 'm ' where n = 2
update a set n = n + 10;
-- direct: select octet_length(id), n from a order by n
-- fails 0A000: alter table c alter id type bpchar
-- fails 0A000: alter table c alter v type bpchar
update c set id = 'xx', v = 'y';
alter table c alter id type bpchar, alter v type bpchar;
select * from c;
