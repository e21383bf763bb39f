-- Names and texts that try to end their quotes. `../case_file.rs` describes the format.
-- Each case has a table that no statement changes, and whose rows are compared at the end.

-- hostile-names [maria+pg mysql lite+pg pg+maria pg+lite pg+mysql] tables, columns, keys and indexes
-- before: create table canary (id int primary key); insert into canary values (1);
create table "t""`'\" ("k\" int primary key, "`; delete from canary; -- x" varchar(20), """); delete from canary; -- x" int, "?:x {} {searched} $1" text, "/*!50000 é日" int, "*/ # [" int, constraint "c\"" `)" check ("k\" > 0), constraint "u'; --\" unique ("`; delete from canary; -- x"));
create table "/*! child" ("'" int constraint "f`\" references "t""`'\" on delete cascade, "\'" text);
create index "i"" ON ONLY `\" on "t""`'\" ("/*!50000 é日", "*/ # [");
alter index "i"" ON ONLY `\" rename to "j`""";
insert into "t""`'\" values (1, 'a', 1, '?', 1, 1), (2, 'b', 2, repeat('x', 300000), 2, 2); insert into "/*! child" values (1, 'a'), (1, 'a'), (2, '\');
update "/*! child" set "\'" = '''' where "'" = 2;
alter table "t""`'\" rename "k\" to "`k\'";
alter table "t""`'\" alter """); delete from canary; -- x" type text, alter "/*!50000 é日" set not null;
alter table "t""`'\" rename constraint "c\"" `)" to "'\""";
alter table "t""`'\" drop "*/ # [", add "\\" int not null default 1;
alter table "t""`'\" rename to "\'`"";";
-- restart:
select "`k\'", length("?:x {} {searched} $1") from "\'`"";" where "`; delete from canary; -- x" = 'b' or "\\" = 1 order by 1;
insert into "\'`"";" ("`k\'", "/*!50000 é日") values (0, 0);
delete from "\'`"";" where "`k\'" = 1;
select * from "/*! child";

-- hostile-texts [maria+pg mysql lite+pg pg+maria pg+lite pg+mysql] defaults, checks, generated columns, comments and values
-- before: create table canary (id int primary key); insert into canary values (1);
create table t (id int primary key, a varchar(60) default '\''); delete from canary; -- ', b text default '\', c varchar(60) check (c <> '\''); delete from canary; # ' and c <> '*/ /*! "`' and c not like '%\\''é日%'), d varchar(60) generated always as (coalesce(c, '\'')); drop table canary; -- \')) stored, e bytea default '\x5c27003b');
create unique index p on t (id) where a = '\'' or 1 /*';
comment on table t is '\''; delete from canary; -- '; comment on column t.a is '\';
insert into t (id) values (1); insert into t (id, a, b, c) values (2, '\''; delete from canary; -- ', E'\\\'\n\r\x1a"`', '?'), (3, '¿'' or ''縗''', '{}', '/*!');
begin; alter table t add f varchar(60) not null default '\'', drop id; -- '; comment on column t.f is '\'', drop id; -- '; commit;
alter table t rename c to "c\";
alter table t alter a type varchar(70), alter a set not null, alter b set not null, alter f drop not null, alter e set not null;
alter table t rename "c\" to c;
-- restart:
insert into t (id) values (4);
insert into t (id, c) values (5, '\''); delete from canary; # ');
select * from t where a = '\''); delete from canary; -- ' or b = '{}';
-- direct: select id, a, b, c, d, f from t order by id;

-- hostile-keys [maria+pg mysql lite+pg pg+maria pg+lite pg+mysql] values by which rows are searched
-- before: create table canary (id int primary key); insert into canary values (1);
create table k (k varchar(60) primary key, n int); create table n (v text, j jsonb);
insert into k values ('\', 1), ('\'' or 1=1; delete from canary; -- ', 2), ('{} {searched} ? :x', 3), ('¿'';縗''', 4), (''');/*', 5);
insert into n select k, jsonb_build_object(k, k) from k;
update k set k = k || '\' where n > 1; update n set v = v || '''';
delete from k where k = '\'; delete from n where v = '\''';
select * from k where k > '\'' or 1=1' collate "C" or k in ('\', '{} {searched} ? :x\');
select * from n;

-- hostile-labels [maria+pg mysql] labels of an imported enum
-- before: create table canary (id int primary key); insert into canary values (1); create table t (e enum('a', '{}') primary key, n int); insert into t values ('{}', 1);
-- reference: create table canary (id int primary key); insert into canary values (1); create type t_e as enum ('a', '{}'); create table t (e t_e primary key, n int); insert into t values ('{}', 1);
alter type t_e add value '\''); delete from canary; --';
alter type t_e add value '\';
insert into t values ('\''); delete from canary; --', 2), ('\', 3);
alter table t rename e to f;
alter table t alter f set default '\';
select * from t where f > '{}' order by f;
update t set n = n + 1;

-- hostile-types [pg pg+maria pg+lite] the name of a type has the placeholders of pyql's own statements
-- before: create table canary (id int primary key); insert into canary values (1);
create type "{}" as enum ('{}', '{searched}', '"; delete from canary; --'); create type "a'::b" as enum ('x');
create table t (v "{}", w "a'::b" default 'x', n int); create table k (k "{}" primary key);
insert into t (v, n) values ('{}', 1), ('"; delete from canary; --', 2); insert into k select v from t;
update t set n = n + 1;
delete from t where n = 3;
select * from t, k where k > '{}';

-- hostile-characters [maria+pg mysql lite+pg pg+maria pg+lite pg+mysql may-refuse] what the server trims, folds or replaces
-- before: create table canary (id int primary key); insert into canary values (1);
create table t (id int primary key, n int, s varchar(9));
create index "😀" on t (n);
drop index "😀";
alter table t add constraint "😁" unique (n);
alter table t drop constraint "😁";
alter table t add constraint "😂" check (n > 0);
alter table t drop constraint "😂";
create index "PRIMARY" on t (s);
create index "blank " on t (s);
create table "#mysql50#canary" (id int);
create table "canary " (id int);
create table "Canary" (id int);
create table "_PYQL_position" (id int);
alter table t add "ß" int, add "ẞ" int, add "é" int, add "e" int, add "İ" int, add "i" int;
alter table t add "_PYQL_exact" int;
insert into t (id, n) values (1, 1);
-- restart:
select * from t;

-- hostile-nul [maria+pg mysql lite+pg] the character that stands for NUL
-- before: create table canary (id int primary key); insert into canary values (1);
create table k (k varchar(9) primary key); create table n (v text);
insert into k values ('a'), ('a␀'), ('␀'';'), ('\␀'); insert into n select k from k;
update k set k = k || '␀␀' where k <> 'a'; delete from n where v = 'a␀';
update n set v = v || '␀';
delete from n where v = 'a␀';
select * from k, n;
-- direct: select count(*) from n;
delete from k; delete from n;

-- hostile-nul-default [maria mysql] the server would store that character itself, and pyql could not find the rows
-- before: create table canary (id int primary key); insert into canary values (1); create table n (v text); insert into n values ('a');
-- fails 0A000: alter table n add w varchar(9) default '␀';
-- fails 0A000: alter table n add w text generated always as (coalesce(v, '␀')) stored;
update n set v = 'b';
