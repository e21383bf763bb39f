-- Migrations of MySQL and MariaDB sources, whose servers commit each change at once.

-- refused-alter [mysql mysql+pg] a statement or a transaction fails as a whole
-- before: create table t (id int primary key, fax varchar(9), url varchar(1024)); create table a (id int primary key, n int not null); insert into t values (1, '5', 'u'); insert into a values (1, 2);
-- fails 54000: alter table t drop fax, add unique (url);
-- fails 54000: begin; alter table a drop n; create table b (id int); alter table t add unique (url); commit;
-- fails 54000: begin; drop table a; create table a (u varchar(1024) primary key); commit;
-- direct: select * from t, a;
create index on t (url);
alter table t drop fax;
select * from t, a;

-- update-time [maria+pg mysql] ON UPDATE CURRENT_TIMESTAMP follows the columns, and ignores cascades
-- before: create table p (id int primary key); create table t (id int primary key, p int, fax int, at timestamp not null default '2001-01-01' on update current_timestamp, foreign key (p) references p (id) on update cascade on delete set null); insert into p values (1); insert into t (id, p) values (1, 1), (2, 1), (3, 1), (4, 1);
-- reference: create table p (id int primary key); create table t (id int primary key, p int references p on update cascade on delete set null, fax int, at timestamptz); insert into p values (1); insert into t (id, p) values (1, 1), (2, 1), (3, 1), (4, 1);
update p set id = 2;
delete from p;
alter table t drop fax, add n int;
update t set n = 1 where id = 1;
update t set n = n;
-- returns 1: select id from t where at > '2002-01-01';
alter table t rename at to changed;
alter table t rename to u;
alter table u alter n type text, alter changed type timestamptz(3);
update u set n = 2 where id = 2;
-- returns 1 2: select id from u where changed > '2002-01-01' order by id;
alter table u drop changed;
update u set n = 3;

-- assigned-time [maria maria+pg mysql] ON UPDATE CURRENT_TIMESTAMP spares a column that the statement assigns
-- before: create table t (id int primary key, views int, edited timestamp not null default '2001-01-01' on update current_timestamp, seen datetime(3) on update current_timestamp(3)); insert into t (id, views) values (1, 0), (2, 0), (3, 0), (4, 0), (5, 0);
-- reference: create table t (id int primary key, views int, edited timestamptz default '2001-01-01', seen timestamp(3)); insert into t (id, views) values (1, 0), (2, 0), (3, 0), (4, 0), (5, 0);
update t set views = views + 1, edited = edited, seen = seen where id = 1;
update t set views = 1, edited = '2001-01-01', seen = null where id in (2, 3);
insert into t (id, views) values (4, 1) on conflict (id) do update set views = excluded.views, edited = t.edited, seen = t.seen;
select * from t;
-- direct: select count(*) from t where edited < '2002-01-01' and seen is null
update t set views = 1, edited = edited where id = 5;
-- returns 5: select id from t where edited < '2002-01-01' and seen is not null;
update t set views = 2, seen = seen where id = 1;
-- returns 1: select id from t where edited > '2002-01-01' and seen is null;
update t set edited = default, seen = null;

-- checked-columns [maria+pg mysql+pg] checks with quotes and backslashes follow their columns
-- flags: --accept=source-rules,different-views
-- before: create table t (id int primary key, n int check (n > 0), host varchar(40), s varchar(9), constraint h check (host regexp '^[a-z]+\\.[a-z]+$'), constraint q check (s <> 'it''s é'), g int as (n * 2) stored);
-- reference: create table t (id int primary key, n int check (n > 0), host varchar(40), s varchar(9), constraint h check (host ~ '^[a-z]+\.[a-z]+$'), constraint q check (s <> 'it''s é'), g int generated always as (n * 2) stored);
insert into t values (1, 1, 'example.org', 'a\');
insert into t values (2, 1, 'exampleorg', 'a');
begin; alter table t rename n to m; alter table t rename host to name; alter table t rename s to z; commit;
insert into t values (3, 1, 'example.org', '\''');
insert into t values (4, 1, 'exampleorg', 'a');
insert into t values (5, 0);
insert into t values (6, 1, null, 'it''s é');
alter table t drop constraint q, drop name;
insert into t values (6, 1, 'it''s é');
alter table t add w varchar(9) check (w not in ('o''k', 'a\b'));
update t set w = 'a\\b';
-- released t_w_check: update t set w = 'a\\b';
-- released t_w_check: update t set w = 'o''k';
alter table t add k int generated always as (m + 1) stored;
alter table t drop m cascade;
select * from t where z like '%\\%';

-- kept-defaults [maria mysql+pg] a changed column keeps its default
-- before: create table t (id int primary key, a varchar(20) not null default 'App\\User', b varchar(9) not null default 'it''s 😀', c varbinary(3) not null default x'00ff5c'); insert into t (id) values (1);
-- reference: create table t (id int primary key, a varchar(20) not null default 'App\User', b varchar(9) not null default 'it''s 😀', c bytea not null default '\x00ff5c'); insert into t (id) values (1);
alter table t alter a drop not null, alter b drop not null, alter c drop not null;
alter table t alter a type varchar(40), add d text not null default 'a\b''c', add e jsonb not null default '{"a": "\""}';
-- released App\User it's 😀 00FF5C: select default(a), default(b), hex(default(c)) from t limit 1;
-- released a\b'c {"a"=="\""}: insert into t (id) values (9); select d, replace(e, ': ', '==') from t where id = 9;
insert into t (id) values (2);
select * from t;

-- converted-columns [maria+pg mysql] new types, and the end of the old types' limits
-- before: create table t (id int unsigned auto_increment primary key, n tinyint, s varchar(3) unique, b tinyint(1), d datetime, p decimal(5,2), e enum('a', 'b') not null); create table c (t int unsigned, v varchar(5), foreign key (t) references t (id)); insert into t values (1, 2, 'Ab', 1, '2020-01-02 03:04:05', 1.25, 'b'); insert into c values (1, '7'), (1, '7');
-- reference: create type t_e as enum ('a', 'b'); create table t (id bigint generated by default as identity (start 2) primary key, n smallint, s varchar(3) unique, b bool, d timestamp, p decimal(5,2), e t_e not null default 'a'); create table c (t bigint references t, v varchar(5)); insert into t values (1, 2, 'Ab', true, '2020-01-02 03:04:05', 1.25, 'b'); insert into c values (1, '7'), (1, '7');
-- fails 0A000: alter table t drop constraint pyql_range_n;
alter table t alter n type smallint, alter s type varchar(9), alter b type text, alter d type timestamptz, alter p type numeric(9, 1);
alter table t alter id type bigint;
alter table c alter v type int using v::int * 2, alter t type bigint;
alter type t_e add value 'c' before 'b';
alter type t_e rename value 'b' to 'z';
insert into t values (5000000000, 300, 'long text', 'x', '2020-01-01', 1234567.8, 'c');
insert into c values (5000000000, 1);
-- fails 23505: insert into t (id, s) values (9, 'AB');
set timezone = 'Asia/Tokyo'; alter table t alter d type timestamp; set timezone = 'UTC';
alter table t alter s type varchar(2) using s::varchar(2);
select * from t order by e;
select * from c;

-- filled-columns [maria mysql+pg] new columns with another value in each row
-- before: create table t (id int primary key); create table k (n int); insert into t values (1), (2); insert into k values (1), (1);
alter table t add at timestamptz not null default now(), add u uuid not null default gen_random_uuid() unique;
alter table k add at timestamptz not null default now(), add day date default current_date;
select count(distinct u), min(t.at) > '2020-01-01', min(k.at) > '2020-01-01', count(day) from t, k;
alter table t drop at, drop u;
alter table k drop at, drop day, add id serial primary key;
insert into k values (2);
alter table k drop id;
delete from k where n = 1;

-- replaced-keys [maria+pg mysql] a key with a collation goes with the indexes that enforce it
-- before: create table t (k varchar(9) primary key, b varchar(9) collate utf8mb4_bin, n int not null, constraint b unique (b)); insert into t values ('a', 'a', 1);
-- reference: create table t (k varchar(9) primary key, b varchar(9), n int not null, constraint b unique (b)); insert into t values ('a', 'a', 1);
alter table t drop constraint t_pkey, add primary key (n), drop constraint b;
insert into t values ('a', 'a', 2);

-- dependent-objects [maria mysql+pg] the source's views and triggers keep what they use
-- flags: --accept=source-rules,different-views
-- before: create table t (id int primary key, a int, b int, c int); create view v as select a from t; create trigger g before insert on t for each row set new.b = 1;
-- reference: create table t (id int primary key, a int, b int, c int);
-- fails 0A000: alter table t rename a to x;
-- fails 0A000: alter table t drop b;
-- fails 0A000: alter table t rename to u;
alter table t drop c;
insert into t values (1, 1, 1);

-- other-engines [maria mysql] tables without transactions
-- before maria: create table t (id int primary key, n int, x int) engine = Aria; insert into t values (1, 2, 3);
-- before mysql: create table t (id int primary key, n int, x int) engine = MyISAM; insert into t values (1, 2, 3);
-- reference: create table t (id int primary key, n int, x int); insert into t values (1, 2, 3);
begin; alter table t alter n type text, drop x; insert into t values (2, 'x'), (3, 'y'); commit;
begin; alter table t add y int; update t set n = id; commit;

-- collated-children [maria+pg mysql] a foreign key to a text gets the collation of its parent
-- before: create table p (k varchar(9) primary key); insert into p values ('a');
create table one (k varchar(9) primary key references p on delete cascade);
begin; create table two (id int primary key, k varchar(9)); alter table two add foreign key (k) references p on delete cascade; create index on two (k varchar_pattern_ops); commit;
create table three (k text); insert into three values ('a');
alter table three add foreign key (k) references p on delete cascade, add l text references p;
insert into one values ('a'); insert into two values (1, 'a');
insert into two values (2, 'b');
alter table p alter k type varchar(20);
insert into p values ('a longer text');
-- returns 1: select id from two where k = 'A';
alter table two alter k type varchar(20);
insert into two values (2, 'a longer text');
insert into three values ('b');
begin; insert into p values ('c'); insert into three values ('a', 'c'); commit;
delete from p where k = 'c';
delete from p where k = 'a';

-- rows-between-changes [maria mysql+pg] only the rows of new tables can precede a schema change
-- before: create table t (id int primary key); insert into t values (1);
begin; create table v (n int); insert into v values (1); alter table t add a int; update v set n = 2; alter table v add m int default 3, alter n type text; create table w (id int primary key); update t set a = 1; commit;
-- fails 0A000: begin; update t set a = 2; alter table t add b int; commit;
-- fails 54000: begin; create table x (n int references t); insert into x values (1); alter table v drop m; alter table t drop a; insert into x values (1); create table y (k varchar(2000) primary key); commit;
select * from t, v;
begin; create table x (n int); insert into x values (5); commit;
delete from v;
table x;

-- partial-keys [maria+pg mysql] a partial unique index holds after the release, and other kinds stay in pyql
create table t (id int primary key, a int, state varchar(9), doc jsonb, gone date); create unique index one on t (a) where state in ('new', 'open');
insert into t values (1, 1, 'new'), (2, 1, 'old');
create unique index two on t (state) where gone is null; create index on t using gin (doc); create index low on t (lower(state));
alter table t rename state to phase; alter index one rename to first;
alter table t drop gone, drop doc, add n int, alter phase type varchar(20) using lower(phase); drop index low;
insert into t values (3, 1, 'old');
insert into t values (4, 1, 'open');
-- released Duplicate: insert into t values (4, 1, 'open', 0);

-- undone-indexes [maria mysql] an undo brings back the key that orders the rows, and full-text indexes
-- before: create table u (a int not null, b int not null, c int, unique ua (a), unique ub (b)); create table f (id int primary key, t varchar(50), b text, fulltext one (t), fulltext two (t, b), key p (t(10)) comment 'hi'); insert into u values (1, 2, 3); insert into f values (1, 'title', 'body');
-- reference: create table u (a int, b int, c int); create table f (id int primary key, t varchar(50), b text); insert into u values (1, 2, 3); insert into f values (1, 'title', 'body');
-- fails 54000: begin; alter table u drop a; alter table f drop t, drop b; create table y (k varchar(2000) primary key); commit;
alter table u add d int;
table u;
alter table f alter t type varchar(99), drop b;
-- released one t NULL p t 10 two t NULL: select index_name, column_name, sub_part from information_schema.statistics where table_schema = database() and table_name = 'f' and non_unique order by 1;
-- released p: select index_name from information_schema.statistics where table_schema = database() and index_comment = 'hi';

-- inexact-undo [maria mysql] what could not be completed or undone exactly is refused
-- before: create table p (id int, d date) partition by hash (year(d)); create table e (id int primary key, odd enum('👍', 'x'), l enum('a') character set latin1);
-- reference: create table p (id int, d date);
-- fails 0A000: alter table p drop d;
-- fails 0A000: alter table e drop odd;
-- fails 0A000: alter type e_l add value 'c ';
-- fails 0A000: alter type e_l add value '日本';

-- text-constraints [maria+pg mysql] checks on imported texts, and a later key over a new text
-- before: create table t (id int primary key, s varchar(9)); insert into t values (1, 'a');
alter table t add constraint listed check (s in ('a', 'b', '')), add check (s <> '' and s not like 'x%' and length(s) < 5), add u text;
create unique index on t (u);
insert into t values (2, 'b', 'u');
insert into t values (3, '');
-- released listed: insert into t values (3, 'c', 'v');

-- passed-names [mysql maria] a name passes to another column beside a change of an index, after an instant change
-- before: create table t (id int primary key, a int, b varchar(20)); create table u (id int primary key, a int, b varchar(20), c int); create index own on u (c); insert into t values (1, 2, '3'), (2, 1, null); insert into u values (1, 2, '3', 4), (2, 1, null, 5);
alter table t add c bigint default 1;
begin; alter table t rename a to x; alter table t rename b to a; alter table t rename x to b; create index i on t (c); commit;
alter table t add d int;
-- direct: select * from t order by id;
-- fails 54000: begin; alter table t rename a to x; alter table t rename b to a; alter table t rename x to b; drop index i; create table y (k varchar(2000) primary key); commit;
alter table t add e int;
-- direct: select * from t order by id;
alter table u alter c type varchar(9) using c + 1;
alter table u add d int;
-- direct: select * from u order by id;
begin; alter table u rename a to old; alter table u rename b to a; drop index own; commit;
alter table u add e int;
-- direct: select * from u order by id;

-- inexact-rows [maria+pg mysql] rows without a key, whose values pyql cannot write as they are stored
-- before: set sql_mode = 'ALLOW_INVALID_DATES'; create table k (n int, d date, s varchar(9), j json); insert into k values (1, '2020-02-31', 'a', null), (2, null, '␀', null), (2, null, '␀', null), (3, '0000-00-00', 'b', json_object('d', date '2020-01-01'));
-- before: create table z (n int, d date); insert into z values (1, '0000-00-00'), (1, '0000-00-00'), (2, '2020-00-10'), (3, '2020-02-31');
-- reference: create table k (n int, s text); insert into k values (1, 'a'), (2, '␀'), (2, '␀'), (3, 'b');
-- reference: create table z (n int); insert into z values (1), (1), (2), (3);
-- returns 4: select count(*) from k where d is null
update k set n = n + 10;
alter table k alter n type bigint using n + 1;
select n, s from k;
delete from k where n = 13;
alter table z add u uuid default gen_random_uuid();
select count(distinct u) from z;
update z set u = null;
-- released 26: select sum(n) from k
-- released 4: select count(cast(d as char)) from z

-- old-row-in-using [maria+pg mysql lite] each USING sees the row from before the statement
-- before: create table t (id int primary key, a int, b int); insert into t values (1, 1, 2);
alter table t alter a type bigint using a * 10, alter b type bigint using a + b;
-- fails 0A000: alter table t alter a type bigint using b, alter b type bigint using a
select * from t;

-- staged-limit [maria mysql] a conversion that depends on the session ends the limits of the old type
-- before: create table t (id int primary key, at timestamp null); insert into t values (1, null);
-- reference: create table t (id int primary key, at timestamptz); insert into t values (1, null);
update t set at = '2020-06-01 10:00';
set timezone = 'Asia/Tokyo'; alter table t alter at type timestamp; set timezone = 'UTC';
insert into t values (2, '2100-01-01');
select * from t;
