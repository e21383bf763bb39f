-- The tables and rows of TPC-C 5.11, clauses 1.3 and 4.3, for :warehouses. TPC-C is a benchmark of the Transaction Processing
-- Performance Council. The runs here have no keying and think times, so they cannot be compared with published results.
CREATE TABLE warehouse (w_id int PRIMARY KEY, w_name varchar(10), w_street_1 varchar(20), w_street_2 varchar(20), w_city varchar(20),
    w_state char(2), w_zip char(9), w_tax numeric(4, 4), w_ytd numeric(12, 2));
CREATE TABLE district (d_w_id int REFERENCES warehouse, d_id int, d_name varchar(10), d_street_1 varchar(20), d_street_2 varchar(20),
    d_city varchar(20), d_state char(2), d_zip char(9), d_tax numeric(4, 4), d_ytd numeric(12, 2), d_next_o_id int, PRIMARY KEY (d_w_id, d_id));
CREATE TABLE customer (c_w_id int, c_d_id int, c_id int, c_first varchar(16), c_middle char(2), c_last varchar(16), c_street_1 varchar(20),
    c_street_2 varchar(20), c_city varchar(20), c_state char(2), c_zip char(9), c_phone char(16), c_since timestamp, c_credit char(2),
    c_credit_lim numeric(12, 2), c_discount numeric(4, 4), c_balance numeric(12, 2), c_ytd_payment numeric(12, 2), c_payment_cnt int,
    c_delivery_cnt int, c_data varchar(500), PRIMARY KEY (c_w_id, c_d_id, c_id), FOREIGN KEY (c_w_id, c_d_id) REFERENCES district);
CREATE TABLE history (h_c_w_id int, h_c_d_id int, h_c_id int, h_w_id int, h_d_id int, h_date timestamp, h_amount numeric(6, 2), h_data varchar(24),
    FOREIGN KEY (h_c_w_id, h_c_d_id, h_c_id) REFERENCES customer, FOREIGN KEY (h_w_id, h_d_id) REFERENCES district);
CREATE TABLE orders (o_w_id int, o_d_id int, o_id int, o_c_id int, o_entry_d timestamp, o_carrier_id int, o_ol_cnt int, o_all_local int,
    PRIMARY KEY (o_w_id, o_d_id, o_id), FOREIGN KEY (o_w_id, o_d_id, o_c_id) REFERENCES customer);
CREATE TABLE new_order (no_w_id int, no_d_id int, no_o_id int, PRIMARY KEY (no_w_id, no_d_id, no_o_id),
    FOREIGN KEY (no_w_id, no_d_id, no_o_id) REFERENCES orders);
CREATE TABLE item (i_id int PRIMARY KEY, i_im_id int, i_name varchar(24), i_price numeric(5, 2), i_data varchar(50));
CREATE TABLE stock (s_w_id int REFERENCES warehouse, s_i_id int REFERENCES item, s_quantity int, s_dist_01 char(24), s_dist_02 char(24),
    s_dist_03 char(24), s_dist_04 char(24), s_dist_05 char(24), s_dist_06 char(24), s_dist_07 char(24), s_dist_08 char(24), s_dist_09 char(24),
    s_dist_10 char(24), s_ytd int, s_order_cnt int, s_remote_cnt int, s_data varchar(50), PRIMARY KEY (s_w_id, s_i_id));
CREATE TABLE order_line (ol_w_id int, ol_d_id int, ol_o_id int, ol_number int, ol_i_id int, ol_supply_w_id int, ol_delivery_d timestamp,
    ol_quantity int, ol_amount numeric(6, 2), ol_dist_info char(24), PRIMARY KEY (ol_w_id, ol_d_id, ol_o_id, ol_number),
    FOREIGN KEY (ol_w_id, ol_d_id, ol_o_id) REFERENCES orders, FOREIGN KEY (ol_supply_w_id, ol_i_id) REFERENCES stock);
CREATE INDEX ON customer (c_w_id, c_d_id, c_last, c_first);
CREATE INDEX ON orders (o_w_id, o_d_id, o_c_id, o_id);

CREATE FUNCTION within(int, int) RETURNS int LANGUAGE sql AS 'SELECT $1 + floor(random() * ($2 - $1 + 1))::int';
CREATE FUNCTION letters(int, int) RETURNS text LANGUAGE sql AS 'SELECT rpad('''', within($1, $2), md5(random()::text))';
CREATE FUNCTION syllable(int) RETURNS text LANGUAGE sql IMMUTABLE AS $$SELECT split_part('BAR OUGHT ABLE PRI PRES ESE ANTI CALLY ATION EING', ' ', $1 % 10 + 1)$$;
CREATE FUNCTION last_name(int) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT syllable($1 / 100) || syllable($1 / 10) || syllable($1)';

INSERT INTO item SELECT g, within(1, 10000), letters(14, 24), within(100, 10000) / 100.0,
    letters(18, 42) || CASE WHEN random() < 0.1 THEN 'ORIGINAL' ELSE 'ordinary' END FROM generate_series(1, 100000) g;
INSERT INTO warehouse SELECT g, letters(6, 10), letters(10, 20), letters(10, 20), letters(10, 20), letters(2, 2), '123411111',
    within(0, 2000) / 10000.0, 300000 FROM generate_series(1, :warehouses) g;
INSERT INTO district SELECT w_id, g, letters(6, 10), w_street_1, w_street_2, w_city, w_state, w_zip, within(0, 2000) / 10000.0, 30000, 3001
    FROM warehouse, generate_series(1, 10) g;
INSERT INTO stock SELECT w_id, i_id, within(10, 100), d, d, d, d, d, d, d, d, d, d, 0, 0, 0, i_data
    FROM warehouse, (SELECT *, left(md5(i_name), 24) AS d FROM item) i ORDER BY 1, 2;
INSERT INTO customer SELECT d_w_id, d_id, g, letters(8, 16), 'OE', last_name(CASE WHEN g <= 1000 THEN g - 1 ELSE (within(0, 255) | within(0, 999)) % 1000 END),
    d_street_1, d_street_2, d_city, d_state, d_zip, letters(16, 16), now(), CASE WHEN random() < 0.1 THEN 'BC' ELSE 'GC' END, 50000,
    within(0, 5000) / 10000.0, -10, 10, 1, 0, letters(300, 500) FROM district, generate_series(1, 3000) g ORDER BY 1, 2, 3;
INSERT INTO history SELECT c_w_id, c_d_id, c_id, c_w_id, c_d_id, now(), 10, letters(12, 24) FROM customer;
INSERT INTO orders SELECT c_w_id, c_d_id, c_id, c_id * 1777 % 3000 + 1, now(), CASE WHEN c_id <= 2100 THEN within(1, 10) END, within(5, 15), 1 FROM customer;
INSERT INTO new_order SELECT o_w_id, o_d_id, o_id FROM orders WHERE o_id > 2100;
INSERT INTO order_line SELECT o_w_id, o_d_id, o_id, g, within(1, 100000), o_w_id, CASE WHEN o_id <= 2100 THEN o_entry_d END, 5,
    CASE WHEN o_id <= 2100 THEN 0 ELSE within(1, 999999) / 100.0 END, left(md5(o_id::text), 24) FROM orders, generate_series(1, o_ol_cnt) g;
