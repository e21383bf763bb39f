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
