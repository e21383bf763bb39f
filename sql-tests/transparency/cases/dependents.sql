-- drop-cascade [pg] the log drops a function or a check after the object that it uses
-- before: create type pair as (a int, b int); create function paired(n int) returns pair language sql as 'select n, n';
-- before: create table t (id int primary key); create function counted() returns bigint begin atomic select count(*) from t; end;
-- before: create table u (id int primary key, o oid check (o <> 't'::regclass));
begin; drop type pair cascade; create type pair as (c text); commit;
drop table t cascade;
-- direct: select proname from pg_proc where pronamespace = 'public'::regnamespace;
-- direct: select to_regclass('t'), to_regtype('pair'), count(*) from pg_constraint where conrelid = 'u'::regclass and contype = 'c';

-- index-on-only [pg] pg_dump creates the index of each partition by itself
-- before: create table p (a int not null, b int) partition by list (a); create table p1 partition of p for values in (1);
alter table only p add constraint p_key primary key (a);
alter table only p1 add constraint first_key primary key (a);
alter index p_key attach partition first_key;
create index by_b on only p (b);
create index first_b on p1 (b);
alter index by_b attach partition first_b;
create index unfinished on only p (a, b);
create index everywhere on p (b, a);
-- direct: select relname, relispartition, indisvalid from pg_index join pg_class on oid = indexrelid where indrelid in ('p'::regclass, 'p1'::regclass) order by 1;

-- small-parts [pg] defaults of views, comments of triggers and policies, aggregates of built-in functions, and names of multiranges
-- before: create table t (id int primary key, n int); create view v as select * from t;
-- before: create function same() returns trigger language plpgsql as 'begin return new; end';
-- before: create trigger watch before insert on t for each row execute function same(); comment on trigger watch on t is 'old';
alter view v alter n set default 3;
alter trigger watch on t rename to guard;
create policy positive on t using (n > 0);
comment on policy positive on t is 'new';
create aggregate listed(int) (sfunc = array_append, stype = int[], initcond = '{}');
create type span as range (subtype = int, multirange_type_name = spans);
-- direct: select '{[1,2)}'::spans;
-- direct: select pg_get_expr(adbin, adrelid), listed(adnum) from pg_attrdef where adrelid = 'v'::regclass group by 1;
-- direct: select obj_description(oid, 'pg_trigger') from pg_trigger where tgname = 'guard' union all select obj_description(oid, 'pg_policy') from pg_policy;
