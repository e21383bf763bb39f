-- Reads through the proxy. `../case_file.rs` describes the format.

-- read-own-writes [pg maria+pg mysql+pg lite+pg] each replica has a write as soon as it is acknowledged
-- before: create table item (id int primary key, n int); insert into item values (1, 1);
insert into item values (2, 2) returning n;
select * from item;
-- direct: select count(*) from item
