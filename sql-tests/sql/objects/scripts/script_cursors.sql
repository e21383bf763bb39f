-- Cursors in PL/pgSQL.
CREATE TABLE items (id int PRIMARY KEY, price int);
INSERT INTO items SELECT n, 10 * n FROM generate_series(1, 5) n;
DO $$
DECLARE
    low int := 10;
    dear SCROLL CURSOR (high int, step int) FOR SELECT id, price FROM items WHERE price BETWEEN low AND high ORDER BY id * step;
    r record; item items; a int; b bigint;
BEGIN
    low := 20;
    dear := 'dear';
    OPEN dear(step := -1, high := 40);
    LOOP
        FETCH dear INTO a, b;
        EXIT WHEN NOT FOUND;
        RAISE NOTICE '% %', a, b;
    END LOOP;
    FETCH PRIOR FROM dear INTO r;
    FETCH FIRST IN dear INTO item;
    RAISE NOTICE '% % %', a, r.price, item;
    MOVE FORWARD ALL FROM dear;
    GET DIAGNOSTICS a = ROW_COUNT;
    MOVE LAST FROM dear;
    FETCH RELATIVE 1 - a FROM dear INTO r;
    RAISE NOTICE '% % %', a, r, dear;
    CLOSE dear;
    FOR low IN dear(30, 1) LOOP
        RAISE NOTICE '%', low;
    END LOOP;
    FETCH dear INTO r;
END $$;

-- Writes beside a cursor.
CREATE FUNCTION raise_prices() RETURNS int LANGUAGE plpgsql AS $$
DECLARE each_item CURSOR FOR SELECT * FROM items ORDER BY id FOR UPDATE; other refcursor; total int := 0;
BEGIN
    FOR r IN each_item LOOP
        CONTINUE WHEN r.id = 2;
        UPDATE items SET price = price + 1 WHERE CURRENT OF each_item;
        INSERT INTO items VALUES (r.id + 10, 0) ON CONFLICT DO NOTHING;
        total := total + r.price;
        EXIT WHEN r.id = 3;
    END LOOP;
    OPEN other FOR EXECUTE 'SELECT id FROM items WHERE id = $1 FOR UPDATE' USING 5;
    MOVE other;
    DELETE FROM items WHERE CURRENT OF other;
    CLOSE other;
    RETURN total;
END $$;
SELECT raise_prices();
DO $$
DECLARE c CURSOR FOR SELECT id FROM items WHERE id > 3 ORDER BY id;
BEGIN
    FOR r IN c LOOP
        DELETE FROM items WHERE id = r.id;
        IF r.id = 4 THEN ROLLBACK; ELSE COMMIT; END IF;
    END LOOP;
END $$;
TABLE items ORDER BY id;
SELECT count(*) FROM pg_cursors;

-- Cursors for the client.
CREATE FUNCTION both_ends(a refcursor, b refcursor) RETURNS SETOF refcursor LANGUAGE plpgsql AS $$
BEGIN
    OPEN a FOR SELECT min(id) FROM items;
    RETURN NEXT a;
    OPEN b NO SCROLL FOR SELECT max(id) FROM items;
    RETURN NEXT b;
END $$;
BEGIN;
SELECT c, pg_typeof(c), c::text || '!' FROM both_ends('x', 'y') c;
SELECT name, statement FROM pg_cursors ORDER BY 1;
FETCH ALL x;
FETCH ALL y;
SELECT both_ends('x', 'z');
ROLLBACK;
FETCH ALL x;

-- Mistakes.
DO $$ DECLARE c refcursor; BEGIN CLOSE c; END $$;
DO $$ DECLARE c CURSOR FOR SELECT 1; BEGIN c := 'c'; FOR r IN c LOOP CLOSE c; END LOOP; END $$;
DO $$
DECLARE c CURSOR FOR SELECT 1;
BEGIN
    c := 'c';
    BEGIN OPEN c; PERFORM 1 / 0; EXCEPTION WHEN division_by_zero THEN OPEN c; END;
    OPEN c;
END $$;
