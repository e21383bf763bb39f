-- Reads of the kinds that applications send, one in each line. The values of parameters follow `<-`.
-- Texts are chosen so that a collation which ignores case gives the same answers as "C".

-- Django
SELECT "users"."id", "users"."email", "users"."name", "users"."is_active", "users"."joined" FROM "users" WHERE "users"."id" = 7 LIMIT 21
SELECT "users"."id", "users"."name" FROM "users" WHERE "users"."email" = 'user7@example.com' LIMIT 21
SELECT "users"."id" FROM "users" WHERE UPPER("users"."email"::text) = UPPER('User7@Example.com') LIMIT 21
SELECT "posts"."id", "posts"."title" FROM "posts" WHERE UPPER("posts"."title"::text) LIKE UPPER('%garden%') ORDER BY "posts"."created" DESC, "posts"."id" DESC LIMIT 10
SELECT "posts"."id" FROM "posts" WHERE (UPPER("posts"."title"::text) LIKE UPPER('%rust%') OR UPPER("posts"."body"::text) LIKE UPPER('%100\%%')) ORDER BY 1
SELECT "users"."id" FROM "users" WHERE "users"."name"::text LIKE 'Ca%' ORDER BY "users"."name" ASC, "users"."id" ASC
SELECT "users"."id" FROM "users" WHERE UPPER("users"."id"::text) LIKE UPPER('%1%') ORDER BY 1
SELECT COUNT(*) AS "__count" FROM "posts" WHERE "posts"."status" = 'published'
SELECT 1 AS "a" FROM "users" WHERE ("users"."is_active" AND "users"."email" = 'user4@example.com') LIMIT 1
SELECT "posts".*, "users"."name" FROM "posts" INNER JOIN "users" ON ("posts"."author_id" = "users"."id") ORDER BY "posts"."id" DESC LIMIT 20 OFFSET 20
SELECT "posts"."id", "categories"."name" FROM "posts" LEFT OUTER JOIN "categories" ON ("posts"."category_id" = "categories"."id") ORDER BY "categories"."name" ASC, "posts"."id" LIMIT 25
SELECT ("post_tags"."post_id") AS "_prefetch_related_val_post_id", "tags"."id", "tags"."name" FROM "tags" INNER JOIN "post_tags" ON ("tags"."id" = "post_tags"."tag_id") WHERE "post_tags"."post_id" IN (1, 2, 3, 4, 5)
SELECT DISTINCT "posts".* FROM "posts" INNER JOIN "post_tags" ON ("posts"."id" = "post_tags"."post_id") INNER JOIN "tags" ON ("post_tags"."tag_id" = "tags"."id") WHERE "tags"."name" IN ('news', 'rust') ORDER BY "posts"."id" DESC LIMIT 10
SELECT COUNT(*) FROM (SELECT DISTINCT "users"."id" AS "col1", "users"."email" AS "col2", "users"."name" AS "col3" FROM "users" INNER JOIN "posts" ON ("users"."id" = "posts"."author_id") WHERE "posts"."views" > 300) subquery
SELECT "users"."id", "users"."name", COUNT("posts"."id") AS "n" FROM "users" LEFT OUTER JOIN "posts" ON ("users"."id" = "posts"."author_id") GROUP BY "users"."id" HAVING COUNT("posts"."id") > 2 ORDER BY 3 DESC, 1
SELECT "users"."country", COUNT("users"."id") AS "n" FROM "users" GROUP BY "users"."country" ORDER BY "users"."country" ASC
SELECT AVG("products"."price") AS "price__avg", MAX("products"."price"), MIN("products"."price"), SUM("products"."stock") FROM "products"
SELECT COUNT("posts"."id") FILTER (WHERE "posts"."status" = 'draft') AS "drafts", COUNT(DISTINCT "posts"."author_id") FROM "posts"
SELECT DATE_TRUNC('month', "orders"."placed") AS "month", SUM("orders"."total") AS "sum" FROM "orders" GROUP BY 1 ORDER BY 1 ASC
SELECT DISTINCT DATE_TRUNC('year', "posts"."created" AT TIME ZONE 'UTC') AS "datetimefield" FROM "posts" WHERE "posts"."created" IS NOT NULL ORDER BY 1 ASC
SELECT "orders"."id" FROM "orders" WHERE EXTRACT(MONTH FROM "orders"."placed") = 3 AND "orders"."placed" BETWEEN '2024-01-01' AND '2024-12-31 23:59:59.999999'
SELECT "orders"."id" FROM "orders" WHERE ("orders"."placed")::date = '2024-03-04'::date
SELECT "users"."id", (SELECT U0."title" FROM "posts" U0 WHERE U0."author_id" = ("users"."id") ORDER BY U0."created" DESC, U0."id" LIMIT 1) AS "latest" FROM "users"
SELECT "users"."id", EXISTS(SELECT 1 AS "a" FROM "orders" U0 WHERE U0."user_id" = ("users"."id") LIMIT 1) AS "has_orders" FROM "users"
SELECT "posts"."id", COALESCE((SELECT COUNT(U0."id") AS "c" FROM "comments" U0 WHERE U0."post_id" = ("posts"."id") GROUP BY U0."post_id"), 0) FROM "posts"
SELECT "posts"."id", (SELECT AVG(U0."score") FROM "comments" U0 WHERE U0."post_id" = ("posts"."id") GROUP BY U0."post_id") FROM "posts"
SELECT "users"."id" FROM "users" WHERE NOT ("users"."id" IN (SELECT U1."author_id" FROM "posts" U1 WHERE U1."status" = 'draft'))
SELECT "posts"."id" FROM "posts" WHERE "posts"."author_id" IN (SELECT U0."id" FROM "users" U0 ORDER BY U0."joined" DESC, U0."id" LIMIT 5)
SELECT "products"."id", CASE WHEN "products"."stock" = 0 THEN 'none' WHEN "products"."stock" < 10 THEN 'few' ELSE 'many' END AS "level" FROM "products" ORDER BY 2, 1
SELECT "products"."id" FROM "products" WHERE "products"."stock" < ("products"."id" * 2) ORDER BY ("products"."price" * "products"."stock") DESC, 1
SELECT "users"."id" FROM "users" ORDER BY LOWER("users"."name") ASC, "users"."id" LIMIT 10
SELECT "users"."id" FROM "users" WHERE CONCAT(("users"."name")::text, (CONCAT((' ')::text, ("users"."country")::text))::text) LIKE '%a de'
(SELECT "users"."id" AS "col1", "users"."name" AS "col2" FROM "users" WHERE "users"."country" = 'de') UNION (SELECT "users"."id", "users"."name" FROM "users" WHERE "users"."age" > 50) ORDER BY "col2" ASC, 1
SELECT * FROM (SELECT "comments"."id" AS "col1", ROW_NUMBER() OVER (PARTITION BY "comments"."post_id" ORDER BY "comments"."id" DESC) AS "qual0" FROM "comments" WHERE "comments"."post_id" IN (1, 2, 3)) "qualify" WHERE ("qual0" > 0 AND "qual0" <= 2)
SELECT DISTINCT ON ("posts"."author_id") "posts"."author_id", "posts"."title" FROM "posts" ORDER BY "posts"."author_id" ASC, "posts"."created" DESC, "posts"."id"
SELECT "posts"."id" FROM "posts" ORDER BY "posts"."published" DESC NULLS LAST, "posts"."id" LIMIT 15
SELECT "users"."id" FROM "users" WHERE ("users"."settings"::jsonb -> 'theme') = '"dark"'
SELECT "post_tags"."post_id", ARRAY_AGG("tags"."name" ORDER BY "tags"."name") FROM "post_tags" INNER JOIN "tags" ON ("post_tags"."tag_id" = "tags"."id") GROUP BY 1
SELECT "users"."id" FROM "users" WHERE "users"."name"::text ~* '^(a|b)'
SELECT 1 FROM "products" ORDER BY RANDOM() ASC LIMIT 3

-- Rails
SELECT "users".* FROM "users" WHERE "users"."id" = $1 LIMIT $2 <- 3, 1
SELECT "users".* FROM "users" ORDER BY "users"."id" ASC LIMIT $1 <- 1
SELECT "users".* FROM "users" WHERE "users"."id" > $1 ORDER BY "users"."id" ASC LIMIT $2 <- 10, 1000
SELECT 1 AS one FROM "users" WHERE LOWER("users"."email") = LOWER($1) AND "users"."id" != $2 LIMIT $3 <- 'USER9@example.com', 3, 1
SELECT "comments".* FROM "comments" WHERE "comments"."post_id" IN ($1, $2, $3) <- 4, 5, 6
SELECT "posts".* FROM "posts" WHERE "posts"."author_id" = $1 AND "posts"."published" IS NOT NULL ORDER BY "posts"."published" DESC, id <- 5
SELECT "posts"."id" FROM "posts" WHERE (title ILIKE '%COOK%') ORDER BY "posts"."title" ASC, id LIMIT $1 OFFSET $2 <- 5, 2
SELECT COUNT(*) AS "count_all", "posts"."status" AS "posts_status" FROM "posts" GROUP BY "posts"."status"
SELECT SUM("orders"."total") FROM "orders" WHERE "orders"."user_id" = $1 AND "orders"."state" != $2 <- 4, 'cancelled'
SELECT AVG("comments"."score") AS "average_score", "comments"."post_id" FROM "comments" GROUP BY "comments"."post_id" HAVING (AVG(score) > 2.5) ORDER BY AVG(score) DESC, 2
SELECT COUNT(*) FROM (SELECT 1 AS one FROM "posts" WHERE "posts"."views" >= $1 LIMIT $2 OFFSET $3) subquery_for_count <- 100, 25, 0
SELECT COUNT(DISTINCT "users"."id") FROM "users" LEFT OUTER JOIN "posts" ON "posts"."author_id" = "users"."id" WHERE "posts"."status" = $1 <- 'published'
SELECT DISTINCT "users"."name" AS alias_0, "users"."id" FROM "users" LEFT OUTER JOIN "posts" ON "posts"."author_id" = "users"."id" WHERE "posts"."views" > 10 ORDER BY "users"."name" ASC, 2 LIMIT $1 <- 10
SELECT "users"."id" FROM "users" LEFT OUTER JOIN "orders" ON "orders"."user_id" = "users"."id" WHERE "orders"."id" IS NULL
SELECT DISTINCT "users"."country" FROM "users" ORDER BY "users"."country" ASC
SELECT MAX("posts"."created") FROM "posts"
SELECT COUNT(*) AS "size", MAX("posts"."created") AS timestamp FROM "posts" WHERE "posts"."category_id" = $1 <- 2
SELECT COUNT(*) AS "count_all", DATE(placed) AS "date_placed" FROM "orders" GROUP BY DATE(placed)
SELECT "orders"."id" FROM "orders" WHERE (placed > now() - interval '100 years') AND "orders"."state" IN ('paid', 'shipped')
SELECT "posts"."id" FROM "posts" WHERE "posts"."id" IN (3, 1, 2) ORDER BY CASE WHEN "posts"."id" = 3 THEN 1 WHEN "posts"."id" = 1 THEN 2 WHEN "posts"."id" = 2 THEN 3 END ASC
SELECT "categories"."id" FROM "categories" WHERE "categories"."id" NOT IN (SELECT "posts"."category_id" FROM "posts" WHERE views > 900)
WITH "busy" AS (SELECT "comments"."post_id" FROM "comments" GROUP BY 1 HAVING COUNT(*) > 2) SELECT "posts"."id", "posts"."title" FROM "posts" INNER JOIN "busy" ON "busy"."post_id" = "posts"."id"
SELECT "posts"."id" FROM "posts" ORDER BY "posts"."status" ASC, "posts"."id" DESC LIMIT 30
SELECT "users"."id" FROM "users" WHERE (settings ->> 'theme' = 'light')
SELECT "tags".* FROM "tags" WHERE (name LIKE 'r%') ORDER BY LENGTH(name), name

-- SQLAlchemy
SELECT count(*) AS count_1 FROM (SELECT posts.id AS posts_id, posts.title AS posts_title FROM posts WHERE posts.views > $1 ORDER BY posts.title) AS anon_1 <- 200
SELECT anon_1.users_id, posts_1.id FROM (SELECT users.id AS users_id, users.name AS users_name FROM users ORDER BY users.name, users.id LIMIT $1) AS anon_1 LEFT OUTER JOIN posts AS posts_1 ON anon_1.users_id = posts_1.author_id ORDER BY anon_1.users_name, 1, 2 <- 5
SELECT posts.id, tags_1.name FROM posts LEFT OUTER JOIN (post_tags AS post_tags_1 JOIN tags AS tags_1 ON tags_1.id = post_tags_1.tag_id) ON posts.id = post_tags_1.post_id WHERE posts.id < 12
SELECT users.id FROM users WHERE EXISTS (SELECT 1 FROM posts WHERE users.id = posts.author_id AND posts.title LIKE '%' || $1 || '%') <- 'travel'
SELECT EXISTS (SELECT 1 FROM users WHERE users.email = $1) AS anon_1 <- 'nobody@example.com'
SELECT users.id FROM users WHERE lower(users.name) LIKE lower($1) || '%' <- 'DA'
SELECT users.name, anon_1.total FROM users JOIN (SELECT orders.user_id AS user_id, sum(orders.total) AS total FROM orders GROUP BY orders.user_id) AS anon_1 ON users.id = anon_1.user_id ORDER BY anon_1.total DESC, users.id LIMIT 5
SELECT products.id FROM products WHERE products.price > (SELECT avg(products.price) AS avg_1 FROM products)
SELECT post_tags.post_id FROM post_tags WHERE (post_tags.post_id, post_tags.tag_id) IN ((1, 2), (2, 3), (3, 1))
SELECT posts.id FROM posts WHERE (posts.created, posts.id) < ($1, $2) ORDER BY posts.created DESC, posts.id DESC LIMIT 10 <- '2024-06-01', 50
SELECT orders.id, sum(orders.total) OVER (PARTITION BY orders.user_id ORDER BY orders.placed, orders.id) AS running FROM orders
SELECT products.id, rank() OVER (ORDER BY products.price DESC) AS place, count(*) OVER () AS total FROM products ORDER BY place, id LIMIT 10
SELECT orders.id, orders.total - lag(orders.total) OVER (ORDER BY orders.id) FROM orders
WITH RECURSIVE tree(id, name, depth) AS (SELECT id, name, 0 FROM categories WHERE parent_id IS NULL UNION ALL SELECT c.id, c.name, tree.depth + 1 FROM categories c JOIN tree ON c.parent_id = tree.id) SELECT * FROM tree ORDER BY depth, id
WITH RECURSIVE up AS (SELECT id, parent_id, name::text AS path FROM categories WHERE id = 7 UNION ALL SELECT c.id, c.parent_id, c.name || '/' || up.path FROM categories c, up WHERE c.id = up.parent_id) SELECT path FROM up WHERE parent_id IS NULL
SELECT 'post' AS kind, id, created FROM posts WHERE author_id = 3 UNION ALL SELECT 'order', id, placed FROM orders WHERE user_id = 3 ORDER BY 3 DESC, 1, 2 LIMIT 10
SELECT author_id FROM posts INTERSECT SELECT user_id FROM orders
SELECT id FROM users EXCEPT SELECT user_id FROM orders ORDER BY 1
SELECT coalesce(users.country, 'none') AS country, min(users.name), max(users.age) FROM users GROUP BY coalesce(users.country, 'none')
SELECT users.id, (SELECT count(*) FROM posts WHERE posts.author_id = users.id) AS posts, (SELECT name FROM tags WHERE tags.id = users.id) FROM users WHERE users.is_active IS true
SELECT post_tags.post_id, string_agg(tags.name, ', ' ORDER BY tags.name) FROM post_tags JOIN tags ON tags.id = post_tags.tag_id GROUP BY post_tags.post_id
SELECT extract(year FROM users.born) AS year, count(*) FROM users GROUP BY year ORDER BY year
SELECT users.id FROM users WHERE users.country IS DISTINCT FROM 'de' AND users.age BETWEEN 20 AND 60
SELECT users.id, orders.id FROM users FULL OUTER JOIN orders ON users.id = orders.user_id AND orders.total > 100

-- Prisma, and drivers that send arrays
SELECT "public"."users"."id", "public"."users"."email" FROM "public"."users" WHERE ("public"."users"."email" = $1 AND 1=1) LIMIT $2 OFFSET $3 <- 'user2@example.com', 1, 0
SELECT "public"."posts"."id", "public"."posts"."author_id" FROM "public"."posts" WHERE "public"."posts"."author_id" IN ($1,$2,$3) OFFSET $4 <- 1, 2, 3, 0
SELECT COUNT(*) FROM (SELECT "public"."posts"."id" FROM "public"."posts" WHERE 1=1 OFFSET $1) AS "sub" <- 0
SELECT SUM("total"), AVG("total") FROM (SELECT "public"."orders"."total" FROM "public"."orders" WHERE "public"."orders"."state" = $1 OFFSET $2) AS "sub" <- 'paid', 0
SELECT "public"."posts"."id" FROM "public"."posts" WHERE "public"."posts"."id" >= (SELECT "public"."posts"."id" FROM "public"."posts" WHERE ("public"."posts"."id") = ($1)) ORDER BY "public"."posts"."id" ASC LIMIT $2 OFFSET $3 <- 20, 10, 1
SELECT "public"."users"."id", COALESCE("aggr"."_count", 0) FROM "public"."users" LEFT JOIN (SELECT "public"."posts"."author_id", COUNT(*) AS "_count" FROM "public"."posts" WHERE 1=1 GROUP BY "public"."posts"."author_id") AS "aggr" ON ("public"."users"."id" = "aggr"."author_id") ORDER BY COALESCE("aggr"."_count", $1) DESC, 1 <- 0
SELECT "public"."users"."id" FROM "public"."users" WHERE ("public"."users"."id") NOT IN (SELECT "t1"."author_id" FROM "public"."posts" AS "t1" WHERE ((NOT "t1"."views" > $1) AND "t1"."author_id" IS NOT NULL)) <- 100
SELECT "public"."posts"."id" FROM "public"."posts" LEFT JOIN "public"."users" AS "j1" ON ("j1"."id") = ("public"."posts"."author_id") WHERE ("j1"."email" ILIKE $1 AND ("j1"."id" IS NOT NULL)) <- '%1@EXAMPLE.com'
SELECT "t1"."id", "p"."data" FROM "public"."users" AS "t1" LEFT JOIN LATERAL (SELECT COALESCE(JSONB_AGG(JSONB_BUILD_OBJECT('id', "t2"."id") ORDER BY "t2"."id"), '[]') AS "data" FROM "public"."posts" AS "t2" WHERE "t1"."id" = "t2"."author_id") AS "p" ON true
SELECT id, name FROM users WHERE id = ANY($1) ORDER BY id <- '{1,5,9}'
SELECT id FROM users WHERE email = ANY($1) <- '{user1@example.com,user8@example.com}'
SELECT id FROM products WHERE id <> ALL($1) AND ($2::int IS NULL OR stock > $2) <- '{1,2}', NULL
SELECT p.id FROM unnest($1::int[]) WITH ORDINALITY AS wanted (id, place) JOIN posts p ON p.id = wanted.id ORDER BY wanted.place <- '{9,2,5}'
SELECT v.label, p.title FROM (VALUES (1, 'one'), (2, 'two')) AS v (id, label) JOIN posts p ON p.id = v.id

-- Reports that are written by hand
SELECT p.name, sum(i.quantity * i.price) AS revenue FROM order_items i JOIN products p ON p.id = i.product_id GROUP BY p.name ORDER BY revenue DESC, p.name LIMIT 5
SELECT user_id, sum(CASE WHEN state = 'paid' THEN total ELSE 0 END), round(avg(total), 2), bool_or(state = 'cancelled') FROM orders GROUP BY user_id
SELECT to_char(placed, 'YYYY-MM') AS month, count(*), coalesce(sum(total), 0) FROM orders GROUP BY 1 ORDER BY 1
SELECT id, name || ' <' || email || '>', to_char(joined, 'DD Mon YYYY'), age(joined, born) FROM users ORDER BY id LIMIT 5
SELECT round(100.0 * count(*) FILTER (WHERE status = 'published') / count(*), 1) FROM posts
SELECT id FROM posts WHERE published > created + interval '2 days' ORDER BY greatest(created, published), id
SELECT upper(left(name, 1)) AS letter, count(*) FROM users GROUP BY 1 ORDER BY 1
SELECT split_part(email, '@', 2) AS domain, count(*) FROM users GROUP BY 1
SELECT floor(price / 10) * 10 AS bucket, count(*) FROM products GROUP BY 1 ORDER BY 1
SELECT category_id, avg(rating), stddev(price), percentile_cont(0.5) WITHIN GROUP (ORDER BY stock) FROM products GROUP BY category_id
WITH spent AS (SELECT user_id, sum(total) AS total FROM orders GROUP BY user_id) SELECT u.name, s.total FROM users u JOIN spent s ON s.user_id = u.id WHERE s.total > (SELECT avg(total) FROM spent)
SELECT u.id, json_agg(json_build_object('id', p.id, 'title', p.title) ORDER BY p.id) FROM users u JOIN posts p ON p.author_id = u.id GROUP BY u.id
SELECT title, count(*) FROM posts GROUP BY title HAVING count(*) > 1 ORDER BY title
SELECT state, user_id, count(*) FROM orders GROUP BY ROLLUP (state, user_id)
SELECT day::date, count(o.id) FROM generate_series(timestamp '2024-03-01', '2024-03-07', interval '1 day') AS day LEFT JOIN orders o ON o.placed::date = day::date GROUP BY 1 ORDER BY 1
SELECT id, avg(total) OVER (ORDER BY id ROWS BETWEEN 2 PRECEDING AND CURRENT ROW) FROM orders
