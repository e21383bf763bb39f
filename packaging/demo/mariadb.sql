-- The tables that the MariaDB of docker-compose.yml brings. Texts compare as in pyql.
ALTER DATABASE CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin;
CREATE TABLE departments (id int PRIMARY KEY, name longtext);
CREATE TABLE positions (
  id int PRIMARY KEY,
  name longtext,
  department_id int,
  CONSTRAINT positions_department_id_fkey FOREIGN KEY (department_id)
    REFERENCES departments (id) ON DELETE CASCADE ON UPDATE CASCADE);
CREATE TABLE employees (
  id int PRIMARY KEY,
  name longtext,
  position_id int,
  CONSTRAINT employees_position_id_fkey FOREIGN KEY (position_id)
    REFERENCES positions (id) ON DELETE CASCADE ON UPDATE CASCADE);
INSERT INTO departments VALUES
  (1001, 'HR'), (2001, 'Sales'), (3001, 'Support'), (4001, 'Marketing');
INSERT INTO positions (id, name, department_id) VALUES
  (100101, 'Director', 1001), (100102, 'Manager', 1001), (100103, 'Rep', 1001), (100104, 'Intern', 1001),
  (200101, 'Director', 2001), (200102, 'Manager', 2001), (200103, 'Rep', 2001), (200104, 'Intern', 2001),
  (300101, 'Director', 3001), (300102, 'Manager', 3001), (300103, 'Rep', 3001), (300104, 'Intern', 3001),
  (400101, 'Director', 4001), (400102, 'Manager', 4001), (400103, 'Rep', 4001), (400104, 'Intern', 4001);
INSERT INTO employees VALUES
  (1000, 'Clara Franklin', 100101), (1001, 'Eli Carson', 100102), (1002, 'Joe Smith', 100102),
  (1003, 'Jane Doe', 200101), (1004, 'Dale Wallace', 300101), (1005, 'Jill Carson', 400101);
