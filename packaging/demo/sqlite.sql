-- The table that the SQLite file of docker-compose.yml brings.
CREATE TABLE stocks (
  order_num INTEGER PRIMARY KEY AUTOINCREMENT,
  date TEXT, trans TEXT, symbol TEXT, qty INTEGER, price REAL, after_hours BOOLEAN);
INSERT INTO stocks (date, trans, symbol, qty, price, after_hours) VALUES
  ('2006-01-05', '{"condition": {"limit": "36.00", "time": "EndOfTradingDay"}, "type": "BUY"}', 'RHAT', 100, 35.14, true),
  ('2006-01-06', '{"condition": {"limit": "34.00", "time": "EndOfTradingDay"}, "type": "BUY"}', 'MSFT', 50, 27.01, false),
  ('2006-01-08', '{"condition": {"limit": "34.00", "time": "EndOfTradingDay"}, "type": "SELL"}', 'RHAT', 20, 33.16, true);
