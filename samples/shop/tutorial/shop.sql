CREATE USER shop@'127.0.0.1' IDENTIFIED BY 'shop';
GRANT ALL ON `shop\_%`.* TO shop@'127.0.0.1';

CREATE DATABASE shop_order;
CREATE TABLE shop_order.orders (
    number BIGINT PRIMARY KEY, customer VARCHAR(40) NOT NULL, item VARCHAR(40) NOT NULL, quantity BIGINT NOT NULL, price BIGINT NOT NULL
);

CREATE DATABASE shop_stock;
CREATE TABLE shop_stock.stock (item VARCHAR(40) PRIMARY KEY, quantity BIGINT NOT NULL);
INSERT INTO shop_stock.stock VALUES ('lamp', 10);

CREATE DATABASE shop_account;
CREATE TABLE shop_account.account (customer VARCHAR(40) PRIMARY KEY, balance BIGINT NOT NULL);
INSERT INTO shop_account.account VALUES ('ann', 100);

CREATE DATABASE shop_points;
CREATE TABLE shop_points.points (customer VARCHAR(40) PRIMARY KEY, points BIGINT NOT NULL);
INSERT INTO shop_points.points VALUES ('ann', 0);
