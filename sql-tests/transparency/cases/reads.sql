-- Reads through the proxy. `../case_file.rs` describes the format.

-- read-own-writes [pg maria+pg mysql+pg lite+pg] each replica has a write as soon as it is acknowledged
-- before: create table item (id int primary key, n int); insert into item values (1, 1);
insert into item values (2, 2) returning n;
select * from item;
-- direct: select count(*) from item

-- pages-of-a-table [pg maria+pg mysql+pg lite+pg] one session reads 20 pages of 20 rows, nobody writes, and it must see all 400 rows
-- before: create table t (id int primary key, n int, note text); insert into t with recursive s (g) as (select 1 union all select g + 1 from s where g < 400) select g * 173 % 401, g, 'x' from s;
-- pages: select id from t
-- pages: select n, note from t where n > 0 offset {offset} rows fetch next 20 rows only
-- pages: select abs(id) from (select id from t limit 20 offset {offset}) page
-- pages: select n from t where id in (select id from t limit 20 offset {offset})
-- pages: with page as (select n from t limit 20 offset {offset}) select n, {offset} * 0 from page
-- pages: select distinct n from t
-- pages: select n from (select n, row_number() over (order by n % 4) as r from t) x where r > {offset} and r <= {offset} + 20
prepare page (int, int) as select id from t where n > $1 limit 20 offset $2;
-- pages: execute page (0, {offset})
-- restart:
-- pages: select id from t

-- pages-of-fetched-rows [pg lite] the first page has no OFFSET, and other rows are cached already
-- before pg: create table t (id int primary key, n int, pad text); create index t_n on t (n); insert into t select g, -g, repeat('x', 200) from generate_series(1, 6000) g;
-- before lite: create table t (id int primary key, n int, pad text); create index t_n on t (n); insert into t with recursive s (g) as (select 1 union all select g + 1 from s where g < 6000) select g, -g, printf('%.200c', 'x') from s;
-- reference: create table t (id int primary key, n int, pad text); create index t_n on t (n); insert into t select g, -g, repeat('x', 200) from generate_series(1, 6000) g;
create view hidden with (security_barrier) as select id, n from t;
create temporary table seen (id int primary key);
insert into seen select id from hidden limit 20;
insert into seen select id from hidden limit 20 offset 20;
insert into seen select id from hidden offset 40;
select count(*) from seen;

-- pages-of-other-kinds [pg maria+pg lite+pg] text keys, no keys, queries that are not pushed down, and pages in transactions
-- before: create table t (id varchar(9) primary key, n int, day int); create index t_day on t (day); insert into t with recursive s (g) as (select 1 union all select g + 1 from s where g < 400) select g * 173 % 401, g, g % 4 from s;
-- before: create table bare (n int); insert into bare select n from t;
create function hide(bigint) returns bigint language plpgsql as $$ begin return $1; end $$;
-- pages: select n from bare
-- pages: select hide(n) from bare
-- pages: select hide(n) from t
-- pages: select n from t where random() < 2
-- pages: select n from t where hide(day) < 9
-- pages: select n from t where n <= 200 union all select n from bare where n > 200
-- pages: select n from t group by n
-- pages: begin isolation level repeatable read; select n from t limit 20 offset {offset}; commit
-- pages: begin; select n from t limit 20 offset {offset} for share; commit

-- pages-by-uuid [pg] the mirror stores the rows in another order than the source
-- before: create table t (id uuid primary key, day date); insert into t select md5(g::text)::uuid, date '2024-01-01' + g / 100 from generate_series(1, 400) g;
-- pages: select id from t
-- pages: select id from t where day >= '2024-01-01'
-- pages: select id, rank() over () from t

-- late-refusal [lite] SQLite fails in the last row of a large result, and PostgreSQL does not, or differently
-- before: create table t (id integer primary key, pad text); insert into t with recursive s (g) as (select 1 union all select g + 1 from s where g < 6000) select g, printf('%.300c', 'x') from s; create table two (k integer primary key); insert into two values (1), (2);
-- reference: create table t (id bigint primary key, pad text); insert into t select g, repeat('x', 300) from generate_series(1, 6000) g; create table two (k bigint primary key); insert into two values (1), (2);
select id, pad, case when id < 6000 then (select count(*) from two where k < 9 / (6000 - id)) end from t;
select id, pad, sum(case when id = 6000 then 9223372036854775807 else 1 end) from t, two group by id;
select id, pad, 1 / (6000 - id) from t where id in (select id from t);
