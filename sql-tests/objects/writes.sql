-- The FORCE options and the WHERE clause of COPY.
create table c (id serial primary key, a text, b text, d text);
copy c (a, b, d) from stdin (format csv, force_not_null (a, d), force_null ("b", d)) where id <> 3;
,,
"","",""
x,y,z
x,"y""",z
\.
copy c (a, b) from stdin csv force not null a force null b where c.a < 'x';
,""
x,x
\.
copy c to stdout;
copy c to stdout (format csv, header, force_quote *);
copy (select * from c order by 1) to stdout csv force quote id, d;
copy c to stdout (force_quote (a));
copy c to stdout (format csv, force_null (a));
copy c (a) to stdout (format csv, force_quote (b));
copy c to stdout (format csv, force_quote (e));

-- Whether a row was inserted or updated.
insert into c (id) values (20) returning xmax, xmax = 0;
insert into c (id) values (20), (21) on conflict (id) do update set a = 'u' returning *, c, (xmax = 0) as inserted;
with w as (insert into c (id) values (21), (22) on conflict (id) do update set a = 'u' returning id, c.xmax, (select count(*) from c))
select id, xmax::text::bigint > 0, count from w order by 1;
