-- MERGE.
create table stock (id int primary key, n int not null check (n < 100), note text default 'new', twice int generated always as (n * 2) stored);
create table moves (id int, n int);
insert into stock (id, n) values (1, 10), (2, 20), (3, 30), (4, 40);
insert into moves values (1, 5), (2, -20), (3, 0), (5, 7), (6, -1), (null, null);
merge into stock s using moves m on s.id = m.id
when matched and m.n = 0 then do nothing
when matched and s.n + m.n > 0 then update set n = s.n + m.n, note = 'moved'
when matched then delete
when not matched and m.n > 0 then insert values (m.id, n)
when not matched then do nothing;
select * from stock order by id;
merge into stock using moves on false when matched then do nothing;

-- Subqueries are computed for the chosen clause only.
with big as (select id from stock where n > 20)
merge into stock using (values (1, 0), (3, 1), (8, 2)) v (id, d) on stock.id = v.id
when matched and v.id in (select id from big) then update set (n, note) = (select max(id) / d, v::text from big)
when matched then update set note = default, n = (select count(*) from moves where moves.n > stock.n - 12)
when not matched then insert (note, id, n) values ((select relname from pg_class where oid = 'moves'::regclass), id, 10 / d);
select * from stock order by id;
with gone as (delete from moves where id > 4 returning *)
merge into stock using gone on gone.id = stock.id when matched then delete when not matched then insert values (gone.id, gone.n);
merge into stock t using moves a left join stock b on b.id = a.id + 2 on t.id = a.id when matched then update set note = coalesce(b::text, 'none');
merge into stock using generate_series(8, 9) g on id = g when matched then update set id = id + 10 when not matched then insert values (g, g);
select * from stock order by id;
create table kinds (id int primary key, c char(3), r real, m numeric(5, 2), a int[], j jsonb, t timestamptz, b bytea, i interval);
merge into kinds using (select 1 as k) s on id = k when not matched then
insert values (k, (select 'a'), (select 1.1), (select 1.5), array(select 1), (select '{"a": 1.0}'::jsonb), (select timestamptz '2020-01-01 00:00+00'), (select '\x00'::bytea), (select interval '1 mon'));
merge into kinds using (select 1 as k) s on id = k when matched then update set a[2] = k + 1;
table kinds;

-- A row is changed at most once.
merge into stock using (values (1), (1)) v (id) on stock.id = v.id when matched then update set n = 0;
merge into stock using (values (1), (1)) v (id) on stock.id = v.id when matched then delete;
merge into stock using (values (1, 1), (1, 2)) v (id, k) on stock.id = v.id when matched and k = 2 then update set n = k;
merge into stock using (values (7), (7)) v (id) on stock.id = v.id when not matched then insert values (id, 1);
merge into stock using (values (1)) v (id) on stock.id = v.id when matched then update set n = 100;
merge into stock using (values (7)) v (id) on stock.id = v.id when not matched then insert values (id);

-- Foreign keys, identity, and temporary tables without a key.
create table parts (id int generated always as identity primary key, stock int references stock on delete cascade);
merge into parts using (values (3)) v (s) on stock = s when not matched then insert default values;
merge into parts using (values (1)) v (s) on stock = s when not matched then insert (stock) values (s);
merge into parts using (values (4)) v (s) on stock = s when not matched then insert overriding user value values (0, s);
merge into parts using (values (99)) v (s) on stock = s when not matched then insert (stock) values (s);
merge into parts using (values (3)) v (s) on stock = s when not matched then insert values (9, s);
merge into parts using (values (3)) v (s) on stock = s when not matched then insert overriding system value values (9, s);
merge into stock using (values (4)) v (s) on id = s when matched then delete;
merge into stock using (values (3)) v (s) on id = s when matched then update set id = 33;
select * from parts order by id;
create temp table loose (a int, b text);
insert into loose values (null, 'null'), (1, 'one'), (1, 'one');
merge into loose using (values (1), (null), (2)) v (k) on a is not distinct from k
when matched then update set b = upper(b) when not matched then insert values (k);
select * from loose order by a;

-- Triggers fire in the order of the rows.
create table t (id int primary key, v text);
insert into t values (1, 'a'), (3, 'c'), (5, 'skip');
create function tell() returns trigger language plpgsql as $$
begin
  raise notice '% % % % %', tg_when, tg_op, tg_level, old, new;
  if old.v = 'skip' then return null; end if;
  return coalesce(new, old);
end $$;
create trigger a before insert or update or delete on t for each row execute function tell();
create trigger b after insert or update or delete on t for each row execute function tell();
create trigger c before insert or update or delete on t execute function tell();
create trigger d after insert or update or delete on t execute function tell();
merge into t using (select g from generate_series(1, 5) g order by g) s on id = g
when matched and g = 1 then delete when matched then update set v = v || g when not matched then insert values (g, 'new');
merge into t using moves on false when matched then delete;
select * from t order by id;

-- Parameters, functions and transactions.
prepare put as merge into stock using (select $1::int as id) v on stock.id = v.id
when matched then update set n = n + $2 when not matched then insert values (v.id, $2);
execute put(20, 1);
execute put(20, 2);
create function put(k int, d int) returns void language sql as
$$ merge into stock using (select k) v on id = v.k when matched then update set n = n + d $$;
select put(20, 3);
create function count_moves() returns int language sql as 'select count(*)::int from moves';
do $$
declare k int := 20; changed int;
begin
  merge into stock using (values (0), (1)) v (d) on id = k + d
  when matched and count_moves() > 0 then update set n = n + count_moves() when not matched then insert values (k + d, count_moves());
  get diagnostics changed = row_count;
  raise notice '% %', found, changed;
end $$;
begin;
insert into stock values (22, 0);
execute put(22, 4);
select * from stock where id >= 20 order by id;
rollback;
begin read only;
execute put(22, 4);
rollback;

-- Errors.
\set VERBOSITY terse
create view v as select * from stock;
create materialized view mv as select * from stock;
merge into mv using moves on true when matched then delete;
merge into stock using stock on true when matched then delete;
merge into stock using moves on true when matched then delete when matched and true then do nothing;
merge into stock using moves on true when matched then update set n = n;
merge into stock using moves on true when matched then insert values (1);
merge into stock using moves on true when not matched then delete;
merge into stock using moves on true when not matched then insert values (stock.id);
merge into stock using moves on true when not matched and stock.id > 0 then do nothing;
merge into stock using moves on true when not matched then insert values (1), (2);
merge into stock using moves on true when not matched then insert values (max(id));
merge into stock using moves on true when matched and count(*) > 0 then delete;
merge into stock using moves on true when matched and 1 then delete;
merge into stock using moves on true when matched then update set twice = 1;
merge into stock using (select stock.id) s on true when matched then delete;
merge into stock using moves on true when matched then delete returning *;
merge into stock using moves on true;
with recursive r as (select 1) merge into stock using r on true when matched then delete;
with m as (merge into stock using moves on true when matched then delete) select 1;
