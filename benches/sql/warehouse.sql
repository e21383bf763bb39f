-- The tables, and after an empty line the statements, each below its name. Only shop_sales has indexes for its dimensions.
CREATE TABLE days (id int PRIMARY KEY, date date, year int, month int);
INSERT INTO days SELECT g, d, extract(year FROM d), extract(month FROM d) FROM generate_series(0, 36499) g, LATERAL (SELECT date '1975-01-01' + g AS d) x;
CREATE TABLE items (id int PRIMARY KEY, brand int, category text, manager int);
INSERT INTO items SELECT g, g % 997, 'category ' || g % 10, g % 101 FROM generate_series(0, 17999) g;
CREATE TABLE customers (id int PRIMARY KEY, city text, state text, rating int);
INSERT INTO customers SELECT g, 'city ' || g % 251, 'state ' || g % 23, g % 7 FROM generate_series(0, 99999) g;
CREATE TABLE shops (id int PRIMARY KEY, city text);
INSERT INTO shops SELECT g, 'city ' || g % 50 FROM generate_series(0, 199) g;
CREATE TABLE shop_sales (ticket int, line int, day int, item int, customer int, shop int, quantity int, paid numeric(7, 2), PRIMARY KEY (ticket, line));
INSERT INTO shop_sales SELECT g / 4, g % 4, 9000 + g / 4 * 104729 % 1823, g * 7919 % 17989, g / 4 * 104729 % 99991, g / 7 % 199, g % 97, g % 9973 / 4.0
    FROM generate_series(1::int8, 600000) g;
CREATE TABLE web_sales (ticket int, line int, day int, item int, customer int, shop int, quantity int, paid numeric(7, 2), PRIMARY KEY (ticket, line));
INSERT INTO web_sales SELECT g / 4, g % 4, 9000 + g / 4 * 15013 % 1823, g * 7919 % 17989, g / 4 * 15013 % 99991, g / 7 % 199, g % 97, g % 9973 / 4.0
    FROM generate_series(1::int8, 300000) g;
CREATE TABLE phone_sales (ticket int, line int, day int, item int, customer int, shop int, quantity int, paid numeric(7, 2), PRIMARY KEY (ticket, line));
INSERT INTO phone_sales SELECT g / 4, g % 4, 9000 + g / 4 * 611953 % 1823, g * 7919 % 17989, g / 4 * 611953 % 99991, g / 7 % 199, g % 97, g % 9973 / 4.0
    FROM generate_series(1::int8, 150000) g;
CREATE TABLE refunds AS SELECT ticket, line, item, paid FROM web_sales WHERE quantity < 9;
CREATE INDEX ON shop_sales (day);
CREATE INDEX ON shop_sales (item, shop);
CREATE INDEX ON shop_sales (customer);

-- EXISTS and NOT EXISTS with joins
SELECT rating, count(*) FROM customers c WHERE state IN ('state 1', 'state 2') AND EXISTS (SELECT FROM shop_sales s, days d WHERE s.customer = c.id AND d.id = s.day AND year = 2001 AND month <= 4) AND NOT EXISTS (SELECT FROM web_sales s, days d WHERE s.customer = c.id AND d.id = s.day AND year = 2001 AND month <= 4) AND NOT EXISTS (SELECT FROM phone_sales s, days d WHERE s.customer = c.id AND d.id = s.day AND year = 2001 AND month <= 4) GROUP BY 1 ORDER BY 1 LIMIT 100;
-- EXISTS in the arms of OR
SELECT rating, count(*) FROM customers c WHERE EXISTS (SELECT FROM shop_sales s, days d WHERE s.customer = c.id AND d.id = s.day AND year = 2001 AND month <= 4) AND (EXISTS (SELECT FROM web_sales s, days d WHERE s.customer = c.id AND d.id = s.day AND year = 2001 AND month <= 4) OR EXISTS (SELECT FROM phone_sales s, days d WHERE s.customer = c.id AND d.id = s.day AND year = 2001 AND month <= 4)) GROUP BY 1 ORDER BY 1 LIMIT 100;
-- EXISTS with an inequality
SELECT count(DISTINCT ticket), sum(paid) FROM web_sales s, days d WHERE d.id = day AND year = 2001 AND month = 2 AND EXISTS (SELECT FROM web_sales o WHERE o.customer = s.customer AND o.shop <> s.shop) AND NOT EXISTS (SELECT FROM refunds r WHERE r.ticket = s.ticket);
-- NOT EXISTS with a range
SELECT count(*) FROM phone_sales s WHERE NOT EXISTS (SELECT FROM web_sales o WHERE o.customer = s.customer AND o.day BETWEEN s.day AND s.day + 30);
-- NOT EXISTS for every sale
SELECT count(*) FROM shop_sales s WHERE NOT EXISTS (SELECT FROM refunds r WHERE r.ticket = s.ticket AND r.item = s.item);
-- a selective EXISTS
SELECT sum(paid) FROM shop_sales s WHERE EXISTS (SELECT FROM items i WHERE i.id = s.item AND brand = 7);
-- a union with filtered dimensions
SELECT channel, brand, sum(paid) FROM (SELECT 'shop' AS channel, * FROM shop_sales UNION ALL SELECT 'web', * FROM web_sales UNION ALL SELECT 'phone', * FROM phone_sales) s, items i, days d WHERE i.id = item AND d.id = day AND manager = 1 AND year = 2001 GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 100;
-- a union of joins
SELECT brand, city, sum(paid) FROM items i, (SELECT item, shop, paid FROM shop_sales, days d WHERE d.id = day AND year = 2001 AND month = 11 UNION ALL SELECT item, shop, paid FROM web_sales, days d WHERE d.id = day AND year = 2001 AND month = 11 UNION ALL SELECT item, shop, paid FROM phone_sales, days d WHERE d.id = day AND year = 2001 AND month = 11) s, shops h WHERE i.id = item AND h.id = shop AND manager = 1 GROUP BY 1, 2 ORDER BY 1, 2;
-- the customers of a union
SELECT count(*) FROM (SELECT DISTINCT c.id, city FROM (SELECT 'shop' AS channel, * FROM shop_sales UNION ALL SELECT 'web', * FROM web_sales UNION ALL SELECT 'phone', * FROM phone_sales) s, items i, days d, customers c WHERE i.id = item AND d.id = day AND c.id = customer AND category = 'category 3' AND year = 2001 AND month = 3) x;
-- the first rows of a union
SELECT channel, ticket, line FROM (SELECT 'shop' AS channel, * FROM shop_sales UNION ALL SELECT 'web', * FROM web_sales UNION ALL SELECT 'phone', * FROM phone_sales) s JOIN items i ON i.id = item JOIN days d ON d.id = day WHERE brand = 7 AND year = 2001 ORDER BY paid DESC, 1, 2, 3 LIMIT 20;
-- a star with two cities
SELECT c.city, year, sum(paid) FROM shop_sales s, days d, items i, customers c, shops h WHERE d.id = day AND i.id = item AND c.id = customer AND h.id = shop AND c.city IN ('city 1', 'city 5') AND h.city = 'city 1' AND year BETWEEN 2000 AND 2003 GROUP BY 1, 2 ORDER BY 1, 2;
-- a star with a year and a brand
SELECT state, sum(paid) FROM shop_sales s, days d, items i, customers c, shops h WHERE d.id = day AND i.id = item AND c.id = customer AND h.id = shop AND year = 2001 AND manager = 7 GROUP BY 1 ORDER BY 1;
-- a star with an index of two keys
SELECT year, sum(paid) FROM shop_sales s, days d, items i, customers c, shops h WHERE d.id = day AND i.id = item AND c.id = customer AND h.id = shop AND category = 'category 3' AND h.city = 'city 1' GROUP BY 1 ORDER BY 1;
-- a star without indexes
SELECT state, sum(paid) FROM web_sales s, days d, items i, customers c, shops h WHERE d.id = day AND i.id = item AND c.id = customer AND h.id = shop AND year = 2001 AND brand = 7 AND rating = 1 GROUP BY 1 ORDER BY 1;
