-- The consistency conditions of TPC-C, clause 3.3.2. Each query returns its number and what violates it. The eleventh holds only before
-- the first delivery.
SELECT 1, w_id FROM warehouse WHERE w_ytd <> (SELECT sum(d_ytd) FROM district WHERE d_w_id = w_id);
SELECT 2, d_w_id, d_id FROM district WHERE d_next_o_id - 1 <> (SELECT max(o_id) FROM orders WHERE o_w_id = d_w_id AND o_d_id = d_id)
    OR d_next_o_id - 1 <> (SELECT max(no_o_id) FROM new_order WHERE no_w_id = d_w_id AND no_d_id = d_id);
SELECT 3, no_w_id, no_d_id FROM new_order GROUP BY 2, 3 HAVING max(no_o_id) - min(no_o_id) + 1 <> count(*);
SELECT 4, o_w_id, o_d_id, sum(o_ol_cnt) FROM orders GROUP BY 2, 3 EXCEPT SELECT 4, ol_w_id, ol_d_id, count(*) FROM order_line GROUP BY 2, 3;
SELECT 5, o_w_id, o_d_id, o_id FROM orders LEFT JOIN new_order ON (no_w_id, no_d_id, no_o_id) = (o_w_id, o_d_id, o_id) WHERE (o_carrier_id IS NULL) = (no_o_id IS NULL);
SELECT 6, o_w_id, o_d_id, o_id, o_ol_cnt FROM orders EXCEPT SELECT 6, ol_w_id, ol_d_id, ol_o_id, count(*) FROM order_line GROUP BY 2, 3, 4;
SELECT 7, o_w_id, o_d_id, o_id FROM orders JOIN order_line ON (ol_w_id, ol_d_id, ol_o_id) = (o_w_id, o_d_id, o_id) WHERE (o_carrier_id IS NULL) <> (ol_delivery_d IS NULL);
SELECT 8, w_id, w_ytd FROM warehouse EXCEPT SELECT 8, h_w_id, sum(h_amount) FROM history GROUP BY 2;
SELECT 9, d_w_id, d_id, d_ytd FROM district EXCEPT SELECT 9, h_w_id, h_d_id, sum(h_amount) FROM history GROUP BY 2, 3;
-- Together with the twelfth, this is the tenth.
SELECT 10, c_w_id, c_d_id, c_id, c_ytd_payment FROM customer EXCEPT SELECT 10, h_c_w_id, h_c_d_id, h_c_id, sum(h_amount) FROM history GROUP BY 2, 3, 4;
SELECT 12, c_w_id, c_d_id, c_id, c_balance + c_ytd_payment FROM customer
    EXCEPT SELECT 12, o_w_id, o_d_id, o_c_id, sum(CASE WHEN ol_delivery_d IS NULL THEN 0 ELSE ol_amount END)
    FROM orders JOIN order_line ON (ol_w_id, ol_d_id, ol_o_id) = (o_w_id, o_d_id, o_id) GROUP BY 2, 3, 4;
