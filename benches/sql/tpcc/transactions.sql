-- The five transactions of TPC-C as scripts of pgbench, each below its share in percent. A part between "repeat" and "end" is written
-- out so many times, with the count in :n.

-- 45: New-Order, clause 2.4
\set w :client_id % :warehouses + 1
\set d random(1, 10)
\set c (random(0, 1023) | random(1, 3000)) % 3000 + 1
\set lines random(5, 15)
\set remote_line random(1, 100)
\set all_local CASE WHEN :remote_line > :lines OR :warehouses = 1 THEN 1 ELSE 0 END
\set fails random(1, 100) = 1
BEGIN;
SELECT c_discount, c_last, c_credit, w_tax FROM customer, warehouse WHERE w_id = :w AND c_w_id = w_id AND c_d_id = :d AND c_id = :c;
UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = :w AND d_id = :d RETURNING d_tax, d_next_o_id - 1 AS o \gset
INSERT INTO orders VALUES (:w, :d, :o, :c, now(), NULL, :lines, :all_local);
INSERT INTO new_order VALUES (:w, :d, :o);
-- repeat 15
\if :n < :lines OR :n = :lines AND NOT :fails
\set i (random(0, 8191) | random(1, 100000)) % 100000 + 1
\set quantity random(1, 10)
\set remote CASE WHEN :n = :remote_line THEN 1 - :all_local ELSE 0 END
\set supplier (:w - 1 + :remote) % :warehouses + 1
SELECT i_price, i_name, i_data FROM item WHERE i_id = :i \gset
UPDATE stock SET s_quantity = s_quantity - :quantity + CASE WHEN s_quantity - :quantity < 10 THEN 91 ELSE 0 END, s_ytd = s_ytd + :quantity,
    s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + :remote WHERE s_w_id = :supplier AND s_i_id = :i RETURNING s_data,
    (ARRAY[s_dist_01, s_dist_02, s_dist_03, s_dist_04, s_dist_05, s_dist_06, s_dist_07, s_dist_08, s_dist_09, s_dist_10])[:d] AS info \gset
\set amount :quantity * :i_price
INSERT INTO order_line VALUES (:w, :d, :o, :n, :i, :supplier, NULL, :quantity, :amount, :info);
\endif
-- end
\if :fails
SELECT i_price, i_name, i_data FROM item WHERE i_id = 0;
ROLLBACK;
\else
COMMIT;
\endif

-- 43: Payment, clause 2.5
\set w :client_id % :warehouses + 1
\set d random(1, 10)
\set remote random(1, 100) > 85
\set c_w CASE WHEN :remote THEN :w % :warehouses + 1 ELSE :w END
\set c_d CASE WHEN :remote THEN random(1, 10) ELSE :d END
\set c (random(0, 1023) | random(1, 3000)) % 3000 + 1
\set name ((random(0, 255) | random(0, 999)) + 100) % 1000
\set amount random(100, 500000) / 100.0
BEGIN;
UPDATE warehouse SET w_ytd = w_ytd + :amount WHERE w_id = :w RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip \gset
UPDATE district SET d_ytd = d_ytd + :amount WHERE d_w_id = :w AND d_id = :d RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip \gset
\if random(1, 100) <= 60
SELECT (array_agg(c_id ORDER BY c_first))[(count(*) + 1) / 2] AS c FROM customer WHERE c_w_id = :c_w AND c_d_id = :c_d AND c_last = last_name(:name) \gset
\endif
UPDATE customer SET c_balance = c_balance - :amount, c_ytd_payment = c_ytd_payment + :amount, c_payment_cnt = c_payment_cnt + 1,
    c_data = CASE c_credit WHEN 'BC' THEN left(concat_ws(' ', c_id, c_d_id, c_w_id, :d::int, :w::int, :amount::numeric, c_data), 500) ELSE c_data END
    WHERE c_w_id = :c_w AND c_d_id = :c_d AND c_id = :c RETURNING c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip,
    c_phone, c_since, c_credit, c_credit_lim, c_discount, c_balance;
INSERT INTO history VALUES (:c_w, :c_d, :c, :w, :d, now(), :amount, :w_name || '    ' || :d_name);
COMMIT;

-- 4: Order-Status, clause 2.6
\set w :client_id % :warehouses + 1
\set d random(1, 10)
\set c (random(0, 1023) | random(1, 3000)) % 3000 + 1
\set name ((random(0, 255) | random(0, 999)) + 100) % 1000
BEGIN;
\if random(1, 100) <= 60
SELECT (array_agg(c_id ORDER BY c_first))[(count(*) + 1) / 2] AS c FROM customer WHERE c_w_id = :w AND c_d_id = :d AND c_last = last_name(:name) \gset
\endif
SELECT c_balance, c_first, c_middle, c_last FROM customer WHERE c_w_id = :w AND c_d_id = :d AND c_id = :c;
SELECT o_id, o_entry_d, o_carrier_id FROM orders WHERE o_w_id = :w AND o_d_id = :d AND o_c_id = :c ORDER BY o_id DESC LIMIT 1 \gset
SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line WHERE ol_w_id = :w AND ol_d_id = :d AND ol_o_id = :o_id;
COMMIT;

-- 4: Delivery, clause 2.7
\set w :client_id % :warehouses + 1
\set carrier random(1, 10)
BEGIN;
-- repeat 10
\set o 0
SELECT no_o_id AS o FROM new_order WHERE no_w_id = :w AND no_d_id = :n ORDER BY no_o_id LIMIT 1 FOR UPDATE \aset
\if :o > 0
DELETE FROM new_order WHERE no_w_id = :w AND no_d_id = :n AND no_o_id = :o;
UPDATE orders SET o_carrier_id = :carrier WHERE o_w_id = :w AND o_d_id = :n AND o_id = :o RETURNING o_c_id \gset
UPDATE order_line SET ol_delivery_d = now() WHERE ol_w_id = :w AND ol_d_id = :n AND ol_o_id = :o;
SELECT sum(ol_amount) AS amount FROM order_line WHERE ol_w_id = :w AND ol_d_id = :n AND ol_o_id = :o \gset
UPDATE customer SET c_balance = c_balance + :amount, c_delivery_cnt = c_delivery_cnt + 1 WHERE c_w_id = :w AND c_d_id = :n AND c_id = :o_c_id;
\endif
-- end
COMMIT;

-- 4: Stock-Level, clause 2.8
\set w :client_id % :warehouses + 1
\set d :client_id / :warehouses % 10 + 1
\set threshold random(10, 20)
BEGIN;
SELECT d_next_o_id AS o FROM district WHERE d_w_id = :w AND d_id = :d \gset
SELECT count(DISTINCT s_i_id) FROM order_line, stock WHERE ol_w_id = :w AND ol_d_id = :d AND ol_o_id < :o AND ol_o_id >= :o - 20
    AND s_w_id = :w AND s_i_id = ol_i_id AND s_quantity < :threshold;
COMMIT;
