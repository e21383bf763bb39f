-- The tables and functions for calls.txt. Each function advances the sequence "calls" once.
create sequence calls minvalue 0;
create table journal (n bigint, x int);
create function writes(int) returns int language sql
  as $$ insert into journal values (nextval('calls'), $1) returning x $$;
create function draws(x int) returns int language plpgsql
  as $$ begin return x + 0 * nextval('calls'); end $$;
create function writes_rows(x int) returns setof int language plpgsql
  as $$ begin return next writes(x); return next x + 1; end $$;

create table a (id int primary key, g int);
insert into a values (1, 1), (2, 1), (3, 2), (4, 2);
create table b (id int primary key, a int);
create index on b (a);
insert into b values (1, 1), (2, 1), (3, 2), (4, 2), (5, 3), (6, 3), (7, 4);
create table c (k int);
insert into c values (1), (2), (9);
create table parts (id int primary key, g int) partition by range (id);
create table parts_low partition of parts for values from (1) to (3);
create table parts_high partition of parts for values from (3) to (9);
insert into parts select * from a;
create table target (id int primary key, v int);
insert into target values (1, 0), (2, 0), (3, 0);
create table defaulted (id int, v int default writes(1) check (draws(v) > 0));
create view pairs as select a.* from a join b on b.a = a.id;
create view written as select id, g, writes(id) w from a;
create view sampled as select * from a where writes(1) > 0;

-- Only some values are numbers.
create table attr (id int primary key, kind text, val text, n int);
insert into attr values (1, 'text', 'x', 0), (2, 'int', '2', 2), (3, 'int', '3', 1);
create table indexed_attr (like attr including all);
create index on indexed_attr (val, n);
insert into indexed_attr select * from attr;

-- The values of each column are equal, but not identical.
create table twins (id int primary key, span interval, amount numeric, doc jsonb, list numeric[]);
insert into twins values (1, '1 mon', 1.0, '1.0', '{1.0}'), (2, '30 days', 1.00, '1.00', '{1.00}');

create function sets(x int) returns text language plpgsql
  as $$ begin return set_config('app.n', x::text, true); end $$;
create function sets_zone(x int) returns text language plpgsql
  as $$ begin return set_config('timezone', 'Etc/GMT+' || x, true); end $$;
create function executes_set(x int) returns int language plpgsql
  as $$ begin execute format('set local app.n = %s', x); return x; end $$;
create function gets() returns int language plpgsql stable
  as $$ begin return current_setting('app.n')::int; end $$;
create function counts() returns bigint language sql stable
  as $$ select count(*) from b where id <= current_setting('app.n')::int $$;
create function tenant() returns int language sql
  as $$ select current_setting('app.n')::int $$;
create view of_tenant as select * from b where a = tenant();
create function executes_draw() returns int language plpgsql stable
  as $$ declare x int; begin execute 'select draws(1)' into x; return x; end $$;
create function searches_index(query text) returns bool language plpgsql as $$
  declare line text;
  begin
    for line in execute 'explain ' || query loop
      if line like '%Cond:%' then return true; end if;
    end loop;
    return false;
  end $$;

-- The plans of PostgreSQL must not depend on when its statistics are updated.
alter table a set (autovacuum_enabled = off);
alter table b set (autovacuum_enabled = off);
alter table c set (autovacuum_enabled = off);
alter table target set (autovacuum_enabled = off);
analyze;
