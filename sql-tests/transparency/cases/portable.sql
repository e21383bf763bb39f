-- Ordinary application SQL, on every other engine than PostgreSQL. `../case_file.rs` describes the format.

-- existing-shop [portable] a shop's tables, which the source had before
-- before maria mysql: create table customer (id int auto_increment primary key, mail varchar(40) not null unique, active boolean not null default true, born date);
-- before lite: create table customer (id integer primary key autoincrement, mail varchar(40) not null unique, active boolean not null default true, born date);
-- before: create table orders (id int primary key, customer int not null, total decimal(9, 2) check (total >= 0), note text, foreign key (customer) references customer (id) on delete cascade);
-- before: create table line (orders int, n int, qty smallint not null default 1, primary key (orders, n), foreign key (orders) references orders (id) on delete cascade on update cascade);
-- before: insert into customer (mail, born) values ('ann@x', '1990-02-28'), ('bob@x', null); insert into orders values (1, 1, 19.99, null), (2, 2, 5.25, 'it''s'); insert into line values (1, 1, 2), (1, 2, 1), (2, 1, 7);
-- reference: create table customer (id serial primary key, mail varchar(40) not null unique, active boolean not null default true, born date);
-- reference: create table orders (id int primary key, customer int not null references customer on delete cascade, total decimal(9, 2) check (total >= 0), note text);
-- reference: create table line (orders int references orders on delete cascade on update cascade, n int, qty smallint not null default 1, primary key (orders, n));
-- reference: insert into customer (mail, born) values ('ann@x', '1990-02-28'), ('bob@x', null); insert into orders values (1, 1, 19.99, null), (2, 2, 5.25, 'it''s'); insert into line values (1, 1, 2), (1, 2, 1), (2, 1, 7);
insert into customer (mail) values ('cy@x') returning *;
insert into customer (mail) values ('ann@x');
insert into customer (mail) values (null);
insert into orders values (3, 9, 1, null);
insert into orders values (3, 3, -1, null);
insert into orders values (3, 3, 100.10, e'two\nlines \\ "quoted"') returning total;
insert into line (orders, n) select 3, g from generate_series(1, 3) g;
select mail, count(o.id), sum(total), max(total) from customer c left join orders o on o.customer = c.id group by mail order by mail;
select o.id, sum(qty * total) from orders o join line l on l.orders = o.id group by o.id having count(*) > 1 order by 2 desc;
select id from customer where born is null and active and exists (select from orders where customer = customer.id and total > 10);
select id, born from customer order by born desc nulls last, id limit 2;
select id, rank() over (order by total desc), total / 3 from orders;
select note from orders where note like '%s%';
update orders set id = 10 where id = 1;
update line set qty = qty + o.id from orders o where o.id = line.orders and o.total < 50 returning line.*;
update customer set active = not active where mail = 'bob@x';
delete from customer where not active;
-- restart:
select * from line;
select * from orders;
-- direct: select count(*) from line

-- column-types [portable] the usual types keep their values, their order and their limits
create table v (id int primary key, s smallint, b bigint, r real, d double precision, n numeric(12, 3), f boolean, t text, c varchar(5), y bytea, day date, at timestamp, tz timestamptz, hour time, u uuid, j jsonb);
insert into v values (1, -32768, 9223372036854775807, 1.5, 0.1, 123456789.125, true, 'größe 😀', 'abcde', '\x00ff27', '2024-02-29', '2024-02-29 23:59:59.123456', '2024-06-01 12:00+02', '10:00:00.5', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"a": [1, "x", null]}');
insert into v values (2, 32767, -9223372036854775808, -3.25e10, 1e300, -0.001, false, '', 'a ', '', '1000-01-01', '1969-12-31 23:59:59', '2040-01-01 00:00+00', '00:00', '00000000-0000-0000-0000-000000000000', '[]');
insert into v (id, n, t, c) values (3, 9.5, 'B', 'a'), (4, 100, 'a', 'A');
insert into v (id, s) values (5, 32768);
insert into v (id, c) values (5, 'abcdef');
insert into v (id, n) values (5, 1e9);
insert into v (id, day) values (5, '2023-02-29');
select * from v;
select id from v order by n, id;
select id from v order by t desc;
select id from v where c = 'a';
select id from v where at > '2000-01-01' and tz < '2024-06-01 10:00:01+00' and hour = '10:00:00.5' and day = '2024-02-29';
select id from v where u = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11' and y = '\x00ff27' and j -> 'a' ->> 1 = 'x' and r = 1.5 and d = 0.1;
select sum(n), avg(s), min(at), max(t), count(distinct c), bool_and(f) from v;
select b + 1 from v where id = 1;
select s / (s - s) from v where id = 2;
update v set n = n / 3, at = at + interval '1 month', t = t || '!', j = j || '{"b": true}', f = not f where id < 3;
select * from v;

-- upserts [portable] ON CONFLICT, MERGE and values that change places
create table stock (sku varchar(10) primary key, slot int unique, qty int not null default 0);
insert into stock values ('a', 1, 1), ('b', 2, 2), ('A', 3, 3);
insert into stock values ('a', 9, 5), ('c', 4, 1) on conflict (sku) do update set qty = stock.qty + excluded.qty returning *;
insert into stock values ('d', 1, 1), ('e', null, 1), ('f', null, 1) on conflict do nothing;
insert into stock values ('g', 2, 1) on conflict (slot) do update set sku = excluded.sku where stock.qty = 2;
insert into stock values ('a', 7, 1), ('a', 8, 1) on conflict (sku) do update set qty = 0;
insert into stock values ('a', 7, 1) on conflict (sku) do update set slot = 3;
merge into stock s using (values ('a', 0), ('c', 5), ('z', 9)) n (sku, qty) on s.sku = n.sku when matched and n.qty = 0 then delete when matched then update set qty = n.qty when not matched then insert values (n.sku, null, n.qty);
begin; update stock set slot = null where sku = 'c'; update stock set slot = 4 where sku = 'g'; update stock set slot = 2 where sku = 'c'; commit;
with gone as (delete from stock where slot is null returning qty) insert into stock select 'rest', 0, sum(qty) from gone;
select * from stock;

-- referential-actions [portable] cascades through several tables, and within one
create table team (id int primary key);
create table person (id int primary key, team int references team on delete cascade on update cascade, boss int references person on delete set null);
create table badge (id int primary key, person int not null references person on delete restrict);
insert into team values (1), (2), (3);
insert into person values (2, 1, 1), (1, 1, null), (3, 2, 2), (4, 3, 3);
insert into badge values (1, 4);
update team set id = 5 where id = 2;
delete from team where id = 3;
delete from team where id = 1;
update person set id = 9 where id = 3;
truncate team;
select * from person;
truncate badge;
delete from team where id = 3;
select * from person;

-- transactions [portable] rollbacks, savepoints and reads of one's own writes
create table account (id int primary key, balance numeric(9, 2) not null);
insert into account values (1, 100), (2, 0);
begin;
update account set balance = balance - 30 where id = 1;
savepoint s;
insert into account values (3, 30);
select sum(balance), count(*) from account;
insert into account values (3, 1);
select * from account;
rollback to s;
update account set balance = balance + 30 where id = 2;
select * from account order by balance desc limit 1;
-- Other clients of the source see nothing yet.
commit;
begin; delete from account; insert into account values (1, 1); rollback;
begin; delete from account where id = 2; insert into account values (2, 31); insert into account values (4, 0); delete from account where id = 4; commit;
begin isolation level repeatable read; select sum(balance) from account; update account set balance = 0 where id = 1; select id from account where balance = 0 for update; commit;
begin read only; delete from account; commit;
select * from account;

-- rows-without-a-key [portable] equal rows stay apart
create table visit (page varchar(10), ms int);
insert into visit values ('a', 1), ('a', 1), ('A', 1), ('b', null), ('b', null);
update visit set ms = 2 where page = 'a';
delete from visit where ms is null;
insert into visit select * from visit;
select page, ms, count(*) from visit group by 1, 2;

-- paging [portable] by offset, and by the last key
create table post (id serial primary key, day date not null, title varchar(40));
insert into post (day, title) select date '2024-01-01' + g / 7, md5(g::text) from generate_series(1, 400) g;
create index post_day on post (day, id);
-- pages: select id from post
-- pages: select id, title from post order by day desc, id
select id from post where (day, id) > ('2024-01-10', 65) order by day, id limit 5;
select title from post order by title offset 395;
select count(*) from post where day between '2024-01-03' and '2024-01-05';

-- simple-migrations [portable] a table grows with its application
create table note (id serial primary key, body text);
insert into note (body) values ('first'), ('second');
alter table note add stars int not null default 0;
alter table note add author varchar(20);
update note set author = 'ann' || id;
create unique index note_author on note (author);
insert into note (body, author) values ('third', 'ann1');
create unique index note_stars on note (stars);
alter table note rename body to content;
create table tag (note int references note on delete cascade, name varchar(10), primary key (note, name));
insert into tag values (1, 'x'), (2, 'x');
alter table note rename to memo;
drop index note_author;
alter table memo drop author;
-- restart:
delete from memo where id = 1;
select * from memo join tag on note = id;
drop table tag;

-- reports [portable] the queries of a dashboard, on tables that the source had before
-- before: create table dept (id int primary key, parent int, name varchar(20) not null); create table staff (id int primary key, dept int, name varchar(20) not null, pay decimal(9, 2), rate double precision, hired date, remote boolean, foreign key (dept) references dept (id)); create index staff_hired on staff (hired); create index staff_name on staff (name);
-- before: insert into dept values (1, null, 'board'), (2, 1, 'sales'), (3, 2, 'export'), (4, 1, 'empty');
-- before: insert into staff values (1, 1, 'ann', 9000.50, 1.5, '2019-12-31', false), (2, 2, 'bob', 999.99, 0.25, '2020-02-29', true), (3, 2, 'cy', 999.99, null, '2020-03-01', null), (4, 3, 'di_1', null, -2, null, true), (5, null, 'ed 5%', 10, 0, '2024-06-15', false), (6, 3, 'bob', 0, 1e10, '2024-06-01', true);
select d.name, s.name from dept d full join staff s on s.dept = d.id;
select d.name, s.name from staff s right join dept d on s.dept = d.id and s.remote;
select d.name, p.name from dept d left join dept p on p.id = d.parent where p.id is null or p.name <> 'board';
select name from dept where id not in (select dept from staff);
select name from dept d where not exists (select from staff where dept = d.id);
select name from dept d where exists (select generate_series(2, s.id) from staff s where s.dept = d.id);
select name, (select max(pay) from staff where dept = d.id) from dept d;
select id from staff where pay >= all (select pay from staff where dept = 2);
select d.id, s.id from dept d, lateral (select id from staff where dept = d.id order by pay desc, id limit 1) s;
with recursive tree (id, path) as (select id, name::text from dept where parent is null union all select d.id, path || '/' || name from dept d join tree t on d.parent = t.id) select path from tree;
select name from staff union select name from dept order by 1 limit 5;
select dept from staff intersect select id from dept except select 1;
select count(*), count(pay), count(distinct pay), sum(pay), round(avg(pay), 3), min(hired), max(name), sum(rate), avg(id) from staff;
select count(*), sum(pay), max(id) from staff where id < 0;
select dept, count(*) filter (where remote), bool_or(remote), string_agg(name, ',' order by name, id), array_agg(id order by id) from staff group by dept;
select name, count(*) from staff group by name having count(*) > 1;
select dept, remote, sum(pay) from staff group by rollup (dept, remote);
select distinct on (dept) dept, id from staff order by dept, pay desc nulls last, id;
select distinct name from staff order by name desc;
select id, row_number() over () from (select id from staff order by pay desc nulls last, id desc limit 4) best;
select dept, array_agg(id) from (select dept, id from staff order by id desc limit 4) newest group by dept;
select id, sum(pay) over (order by id), lag(name) over (partition by dept order by id), dense_rank() over (order by pay) from staff;
select percentile_cont(0.5) within group (order by pay), round(stddev(pay), 2) from staff;
select id from staff order by hired, id;
select id from staff order by pay desc, id desc limit 3 offset 1;
select id from staff order by remote nulls first, rate desc;
select date_trunc('month', hired)::date, extract(year from hired), to_char(hired, 'YYYY-MM'), hired + 30, hired - date '2020-01-01' from staff where hired between '2020-01-01' and '2024-06-14';
select id, 7 / id, -7 % id, pay / 7, pay * rate, round(pay), pay::int, ceil(rate) from staff;
select id, case when pay > 1000 then 'high' when pay > 0 then 'low' end, coalesce(pay, -1), nullif(rate, 0), greatest(dept, id), remote is not true from staff;
select upper(name), length(name), substr(name, 2, 2), name || dept, concat(name, dept), position('o' in name), replace(name, 'b', 'p'), lpad(name, 4, '.'), split_part(name::text, '_', 2) from staff;
select id from staff where name like 'b%' or name like '%\_1' or name like '%\%';
select id from staff where name ilike 'AN_' or name ~ '^c' or name similar to '(di|x)%';
select id from staff where name >= 'bob' and name < 'd';
select id from staff where dept is distinct from 2 and (dept, id) not in ((1, 1), (3, 4));
select id from staff where id = any ('{1,3,null}') or pay in (10, 0.001) or rate = 0.25;
select id from staff where not (pay > 100) or not remote;
select jsonb_agg(jsonb_build_object('id', id, 'pay', pay, 'hired', hired) order by id) from staff where dept = 2;
select 1 / (id - 3) from staff;
select (select id from staff where dept = 2);
select name::int from staff;
prepare find (text, numeric, date) as select id from staff where name = $1 or pay = $2 or hired > $3;
execute find ('cy', 10, '2024-06-14');
execute find (null, 999.99, null);

-- framework-tables [portable] the columns that web frameworks create
-- before maria mysql: create table users (id bigint unsigned auto_increment primary key, token char(32) not null unique, admin tinyint(1) not null default 0, age smallint unsigned, bio longtext, avatar longblob, score double, price decimal(10, 2) not null default 0, created datetime(6) not null, seen timestamp null, wakes time(6));
-- before lite: create table users (id integer primary key autoincrement not null, token char(32) not null unique, admin bool not null default 0, age smallint unsigned check (age >= 0), bio text, avatar blob, score real, price decimal(10, 2) not null default 0, created datetime not null, seen datetime, wakes time);
-- before: insert into users (token, admin, age, bio, avatar, score, price, created, wakes) values ('0123456789abcdef0123456789abcdef', 1, 30, 'größe 😀', x'00ff', 0.1, 19.90, '2024-01-01 10:00:00.123456', '06:30:00');
-- reference: create table users (id bigserial primary key, token varchar(32) not null unique, admin bool not null default false, age int check (age >= 0), bio text, avatar bytea, score float8, price numeric(10, 2) not null default 0, created timestamp not null, seen timestamptz, wakes time);
-- reference: insert into users (token, admin, age, bio, avatar, score, price, created, wakes) values ('0123456789abcdef0123456789abcdef', true, 30, 'größe 😀', '\x00ff', 0.1, 19.90, '2024-01-01 10:00:00.123456', '06:30:00');
insert into users (token, created) values ('b', '2024-02-29 23:59:59.999999'), ('c', '1969-07-20') returning *;
insert into users (token, created, age) values ('d', '2024-01-01', -1);
insert into users (token, created, price, score, bio, avatar) values ('e', '2024-01-01', 1.005, 1e-300, '', '') returning id, price;
insert into users (token, created) values ('b', '2024-01-01') on conflict (token) do update set admin = true, bio = excluded.created returning id, bio;
update users set seen = '2024-06-01 12:00:00', wakes = wakes + interval '90 minutes', price = price * 1.19 where admin;
update users set bio = repeat('long ', 100000), avatar = decode(repeat('00ff', 100000), 'hex') where token = 'c';
select id, token, admin, age, md5(bio), md5(avatar), score, price, created, seen::timestamp, wakes from users;
select id from users where created >= '2024-01-01 10:00:00.123456' and created < '2024-03-01' order by created desc;
select id from users where price = 23.68 and score = 0.1 and avatar = '\x00ff' and seen is not null;
select created::date, count(*) from users group by 1;
update users set bio = null, avatar = null where token = 'c';
delete from users where token = 'e' returning id;
-- restart:
select token from users order by id;

-- existing-relations [portable] composite keys, a join table, SET NULL and a tree
-- before: create table author (id int primary key, name varchar(20) not null, country varchar(2) not null, unique (country, name)); create table book (isbn varchar(13) primary key, editor int, sequel varchar(13), foreign key (editor) references author (id) on delete set null, foreign key (sequel) references book (isbn) on delete cascade);
-- before: create table wrote (author int not null, isbn varchar(13) not null, primary key (author, isbn), foreign key (author) references author (id), foreign key (isbn) references book (isbn) on delete cascade on update cascade); create table prize (id int primary key, author int, isbn varchar(13), foreign key (author, isbn) references wrote (author, isbn) on delete cascade on update cascade);
-- before: insert into author values (1, 'ann', 'de'), (2, 'ann', 'fr'), (3, 'bob', 'de'); insert into book values ('a', 3, null); insert into book values ('b', 3, 'a'), ('z', 1, null); insert into wrote values (1, 'a'), (1, 'b'), (2, 'z'); insert into prize values (1, 1, 'b'), (2, 2, 'z'), (3, null, 'nothing');
insert into author values (4, 'ann', 'de');
insert into wrote values (1, 'a');
insert into wrote values (3, 'missing');
insert into prize values (4, 2, 'a');
insert into book values ('d', null, 'c'), ('c', null, 'b');
with new as (insert into author values (4, 'cy', 'de') returning id) insert into wrote select id, 'd' from new returning *;
insert into wrote values (1, 'a'), (4, 'z') on conflict do nothing returning *;
insert into author values (9, 'cy', 'de') on conflict (country, name) do update set country = 'it' returning *;
delete from author where id = 1;
delete from author where id = 3;
update book set isbn = 'y' where isbn = 'z';
update book set isbn = 'x' where isbn = 'a';
select a.name, b.isbn, b.editor, p.id from author a join wrote w on w.author = a.id join book b using (isbn) left join prize p on (p.author, p.isbn) = (w.author, w.isbn);
delete from wrote w using author a where a.id = w.author and a.country = 'it' and w.isbn = 'y' returning w.*;
begin; delete from book where isbn = 'a'; select isbn from book; select id from prize; rollback;
delete from book where isbn = 'a' returning *;
select * from prize;

-- generated-ids [portable] sequences, defaults and RETURNING
create table a (id serial primary key, n int default 7, s varchar(9) default 'it''s', f boolean default true, d date default '2024-01-01', p numeric(5, 2) default -1.5);
create table b (id bigint generated always as identity primary key, note text);
insert into a default values returning *;
insert into a (n, s) values (default, null), (null, default) returning *;
begin; insert into a default values; rollback;
insert into a (n) values (1) returning id;
values (currval('a_id_seq'), lastval());
insert into a (id) values (6);
insert into a (n) values (2);
values (setval(pg_get_serial_sequence('a', 'id'), 100));
insert into a (n) values (3) returning id;
update a set n = default, s = default where id = 2 returning *;
insert into b (note) select 'x' from generate_series(1, 3) returning id;
insert into b values (9, 'y');
insert into b overriding system value values (9, 'y');
truncate b restart identity;
insert into b (note) values ('z') returning id;
select * from a, b;

-- default-now [portable] a creation time
create table event (id int primary key, at timestamptz not null default now(), day timestamp default current_timestamp);
insert into event (id) values (1), (2);
select count(distinct at), bool_and(at > now() - interval '1 hour' and day = at) from event;
delete from event;

-- job-queue [portable] locking reads, cursors and temporary tables
-- before: create table job (id int primary key, state varchar(9) not null, priority int not null, tries int not null default 0); create index job_next on job (state, priority);
-- before: insert into job (id, state, priority) values (1, 'new', 5), (2, 'new', 1), (3, 'done', 0), (4, 'new', 3);
update job set state = 'running', tries = tries + 1 where id = (select id from job where state = 'new' order by priority limit 1 for update skip locked) returning *;
begin; select id from job where state = 'new' order by priority limit 1 for update nowait; delete from job where id = 4; select count(*) from job where state = 'new'; commit;
begin; declare c cursor for select id, state from job order by id; fetch 2 from c; update job set tries = 9; fetch all from c; commit;
begin isolation level serializable; insert into job select max(id) + 1, 'new', count(*) from job; select * from job; commit;
create temporary table wanted (id int); insert into wanted values (1), (3), (7);
update job set priority = -priority where id in (select id from wanted);
select * from job join wanted using (id);
update job set tries = 0 where id = 1 and tries = 8;
begin; lock table job; select pg_advisory_xact_lock(1); delete from job where state = 'done'; commit;
do $$ declare r record; begin for r in select id from job order by id loop update job set tries = r.id where id = r.id; end loop; end $$;
select * from job;

-- many-rows [portable] statements that change hundreds of rows
-- before: create table parent (id int primary key, code varchar(32) not null unique, n int); create table child (id int primary key, code varchar(32), foreign key (code) references parent (code) on delete cascade); create index child_code on child (code);
insert into parent select g, md5(g::text), g % 7 from generate_series(1, 200) g;
insert into child select g, md5((g % 100 + 1)::text) from generate_series(1, 200) g;
insert into parent select g, md5(g::text), 0 from generate_series(191, 210) g on conflict (id) do update set n = parent.n + 10;
update parent set n = n + 1 where id % 2 = 0;
update parent set id = id + 2000 where id > 150;
insert into parent select g, md5(g::text), 0 from generate_series(2120, 2151) g;
delete from parent where n = 3;
select n, count(*), sum(c.id) from parent p left join child c using (code) group by n;

-- odd-names [portable] reserved words, capitals and blanks
create table "order" ("Id" int primary key, "group" varchar(9), "first name" text, "größe" int, "key" int unique);
create table "OrderLine" ("order" int references "order" on delete cascade, "index" int, primary key ("order", "index"));
insert into "order" values (1, '?', ':a $1 -- /* \', 2, 3), (2, '''"`', e'\t\r\n', null, null);
insert into "OrderLine" values (1, 1), (2, 1);
select * from "order" o join "OrderLine" l on l."order" = o."Id" where "group" = '?' or "first name" = e'\t\r\n';
delete from "order" where "größe" = 2;
select * from "OrderLine";

-- documents [portable] JSON, arrays and intervals
create table doc (id int primary key, body jsonb not null, raw json, tags text[], nums int[], ttl interval, code char(3));
insert into doc values (1, '{"a": {"b": [1, 2]}, "s": "é\"\\"}', '{"z": 1,  "a": 2}', '{x,"y z",NULL}', '{1,2}', '1 day 02:00', 'a'), (2, '"text"', 'null', '{}', null, '-1 month', 'abc'), (3, '5', '[]', null, '{3}', null, null);
select * from doc;
select id from doc where body @> '{"a": {"b": [2]}}' and 'x' = any (tags) and nums && '{2,9}' and ttl > '1 day' and code = 'a';
select id, body #>> '{a,b,0}', jsonb_typeof(body), cardinality(tags) from doc order by ttl;
update doc set body = jsonb_set(body, '{a,c}', 'true') - 's', tags = array_append(tags, 'w'), ttl = ttl * 2 where id = 1;
select id, tag from doc, unnest(tags) tag;

-- existing-views [portable] a view and a trigger that the source had before
-- before: create table item (id int primary key, price int not null); create table audit (item int, old_price int, new_price int); insert into item values (1, 10), (2, 200); create view cheap as select id, price from item where price < 100;
-- before maria mysql: create trigger audited after update on item for each row insert into audit values (old.id, old.price, new.price);
-- before lite: create trigger audited after update on item begin insert into audit values (old.id, old.price, new.price); end;
-- reference: create table item (id int primary key, price int not null); create table audit (item int, old_price int, new_price int); insert into item values (1, 10), (2, 200); create view cheap as select id, price from item where price < 100;
-- reference: create function audit() returns trigger language plpgsql as $$ begin insert into audit values (old.id, old.price, new.price); return null; end $$; create trigger audited after update on item for each row execute function audit();
-- flags: --accept=source-rules,different-views
update item set price = price / 4;
begin; update item set price = 500 where id = 1; select * from cheap; rollback;
select * from cheap join audit on item = id;

-- existing-migrations [portable] the tables that the source had before get more columns, indexes and children
-- before: create table account (id int primary key, mail varchar(20) unique, name varchar(10), age int); insert into account values (1, 'ann@x', 'ann', 1), (2, 'bob@x', null, 2);
alter table account add active boolean not null default true;
alter table account add plan varchar(10) default 'free';
insert into account (id, mail, name) values (3, 'cy@x', 'cy');
create index account_name on account (name, age);
create table login (id serial primary key, account int not null references account on delete cascade on update cascade, at date);
insert into login (account) values (1), (2);
insert into login (account) values (9);
alter table account add invited_by int references account on delete set null;
update account set invited_by = 2 where mail = 'cy@x';
alter table account rename mail to address;
alter table account rename name to title;
update account set id = 5, address = 'ann@y' where address = 'ann@x';
delete from account where address = 'bob@x';
drop index account_name;
alter table account drop title;
create table if not exists account (id int);
comment on table account is 'people';
-- restart:
select * from account a left join login l on l.account = a.id;

-- altered-columns [maria+pg mysql lite] changes for which SQLite must rebuild a table
-- before: create table a (id int primary key); create table t (id int primary key, n int, s varchar(9), a int); insert into a values (1); insert into t values (1, 1, 'x', 1);
alter table t alter n set default 5;
alter table t alter s set not null;
alter table t alter s drop not null;
alter table t add constraint t_a foreign key (a) references a;
alter table t drop constraint if exists t_a;
alter table t add constraint positive check (n > 0);
alter table t drop constraint if exists positive;
alter table t alter n type bigint;
alter table t add constraint t_n unique (n);
alter table t drop constraint if exists t_n;
select * from t;

-- altered-texts [maria mysql+pg lite] a text column gets longer, or gets children
-- before: create table account (mail varchar(20) primary key, name varchar(10)); insert into account values ('ann@x', 'ann');
alter table account alter name type varchar(40);
create table login (mail varchar(20) references account);
drop table if exists login;
select * from account;

-- migration-in-a-transaction [maria mysql+pg lite+pg] as migration tools send it
create table version (id int primary key);
begin; create table gone (id int primary key); rollback;
begin; create table a (id int primary key); insert into version values (1); commit;
begin; create table b (id int primary key, n int); create index b_n on b (n); commit;
drop table if exists b;
select * from version;

-- new-check [maria mysql+pg lite] a table with a check
create table t (id int primary key, n int check (n > 0));
drop table if exists t;

-- deferred-keys [portable] as Django declares them
create table a (id int primary key);
create table b (id int primary key, a int not null references a deferrable initially deferred);
begin; insert into b values (1, 1); insert into a values (1); commit;
begin; insert into b values (2, 2); commit;
begin; delete from a; insert into a values (1), (2); update b set a = 2; commit;
select * from b;
