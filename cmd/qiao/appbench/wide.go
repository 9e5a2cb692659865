package appbench

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"
)

// wideRows is the number of rows in each of the tables product and members.
const wideRows = 5000

const (
	auditColumns = "created_by VARCHAR(32) NOT NULL, created_at DATETIME(3) NOT NULL, updated_by VARCHAR(32) NOT NULL, " +
		"updated_at DATETIME(3) NOT NULL, version INT NOT NULL"
	auditNames  = "created_by, created_at, updated_by, updated_at, version"
	auditValues = "'系统管理员', '2026-01-05 09:30:00', '系统管理员', '2026-01-05 09:30:00', 1"

	wideCity     = "杭州市"
	wideOperator = "订单服务"
)

// wideTables is the schema of the workload "wide". Each table has the fields database, name, columns, rows and values,
// in that order.
var wideTables = []table{
	{0, "product", `id BIGINT PRIMARY KEY, sku VARCHAR(32) NOT NULL UNIQUE, title VARCHAR(128) NOT NULL, subtitle VARCHAR(255),
		brand VARCHAR(64), category VARCHAR(64), spec VARCHAR(128), unit VARCHAR(8), origin VARCHAR(64),
		price DECIMAL(12,2) NOT NULL, cost DECIMAL(12,2), weight DECIMAL(10,3), stock BIGINT NOT NULL,
		revenue DECIMAL(16,2) NOT NULL, status SMALLINT NOT NULL, ` + auditColumns,
		wideRows, func(i int64) string {
			return fmt.Sprintf("%d, '%s', '%s', '明前头采，核心产区，礼盒装顺丰包邮', '湖畔茶庄', '食品饮料/茶叶/绿茶', '特级 250 克', '盒', "+
				"'浙江省杭州市西湖区', %s, 0.50, 0.250, 1000000, 0.00, 1, %s", i+1, sku(i+1), title(i+1), yuan(price(i+1)), auditValues)
		}},
	{0, "stock_movement", `id BIGINT PRIMARY KEY, order_no VARCHAR(32) NOT NULL, product_id BIGINT NOT NULL, sku VARCHAR(32) NOT NULL,
		title VARCHAR(128), warehouse VARCHAR(64), shelf VARCHAR(32), batch_no VARCHAR(32), reason VARCHAR(32), quantity INT NOT NULL,
		unit_price DECIMAL(12,2), amount DECIMAL(12,2), remark VARCHAR(255), ` + auditColumns, 0, nil},
	{1, "orders", `id BIGINT PRIMARY KEY, order_no VARCHAR(32) NOT NULL UNIQUE, member_id BIGINT NOT NULL, status SMALLINT NOT NULL,
		channel VARCHAR(32), goods_amount DECIMAL(12,2) NOT NULL, freight DECIMAL(12,2) NOT NULL, pay_amount DECIMAL(12,2) NOT NULL,
		receiver VARCHAR(32), phone VARCHAR(20), province VARCHAR(32), city VARCHAR(32), district VARCHAR(32), address VARCHAR(255),
		remark VARCHAR(255), deliver_by DATETIME(3), ` + auditColumns, 0, nil},
	{1, "order_item", `id BIGINT PRIMARY KEY, order_id BIGINT NOT NULL, product_id BIGINT NOT NULL, sku VARCHAR(32) NOT NULL,
		title VARCHAR(128), brand VARCHAR(64), spec VARCHAR(128), promotion VARCHAR(64), quantity INT NOT NULL,
		unit_price DECIMAL(12,2) NOT NULL, tax_rate DECIMAL(5,4), amount DECIMAL(12,2) NOT NULL, status SMALLINT NOT NULL, ` + auditColumns, 0, nil},
	{1, "members", `id BIGINT PRIMARY KEY, phone VARCHAR(20) NOT NULL UNIQUE, nickname VARCHAR(64), real_name VARCHAR(32),
		email VARCHAR(128), tier VARCHAR(16), province VARCHAR(32), city VARCHAR(32), address VARCHAR(255), tags VARCHAR(255),
		balance DECIMAL(14,2) NOT NULL, points BIGINT NOT NULL, order_count INT NOT NULL, last_order_at DATETIME(3),
		status SMALLINT NOT NULL, ` + auditColumns,
		wideRows, func(i int64) string {
			return fmt.Sprintf("%d, '%s', '爱喝茶的人%d', '测试用户', 'member%d@example.com', '黄金会员', '浙江省', '%s', '西湖区示例路 88 号', "+
				"'老客户,茶叶,礼品', 1000000.00, 0, 0, NULL, 1, %s", i+1, phone(i+1), i+1, i+1, wideCity, auditValues)
		}},
}

// wide returns a workload with wide rows and argument types like those of a real shop's services. Decimals are bound as
// strings, and times as time.Time.
func wide() Workload {
	return Workload{
		Name: "wide", About: "2 UPDATEs and 3 INSERTs on rows of 18 to 21 columns (Chinese text, decimals, times)", Callers: defaultCallers,
		tables: wideTables, generate: wideOrder,
		// The benchmark verifies its results by these sums, each given as database,
		// table and expression. An order's amounts say by how much it changes each
		// sum, in the same sequence. The last sum checks that Chinese text and times
		// are stored correctly.
		accounts: []account{
			{0, "product", "(stock - 1000000) * id"}, {0, "product", "ROUND(revenue * 100)"}, {0, "stock_movement", "quantity * product_id"},
			{1, "orders", "ROUND(pay_amount * 100)"}, {1, "order_item", "quantity * product_id"}, {1, "members", "ROUND(balance * 100)"},
			{1, "orders", "CASE WHEN city = '" + wideCity + "' AND deliver_by > created_at THEN id ELSE 0 END"},
		},
	}
}

// wideEpoch is the time from which the timestamps of orders are computed. Orders must be identical in every run, so
// they do not read the clock.
var wideEpoch = time.Date(2026, time.June, 18, 10, 0, 0, 0, time.UTC)

// wideOrder generates an order with one local transaction on each database. Each
// update has two SET clauses: the change, and its inverse, with which the TCC mode
// cancels it.
func wideOrder(id int64, random *rand.Rand) Order {
	const freight = 650
	item := 1 + random.Int64N(wideRows)
	member := 1 + random.Int64N(wideRows)
	quantity := 1 + random.Int64N(3)
	goodsAmount := quantity * price(item)
	total := goodsAmount + freight
	now := wideEpoch.Add(time.Duration(id) * 137 * time.Millisecond)
	orderNumber := "SO" + strconv.FormatInt(2026_0618_0000_0000+id, 10)

	// insert builds an INSERT of a row whose id is the order's id, and fills in its audit columns.
	insert := func(table, columns string, values ...any) Statement {
		return rowOf(table, "id = ?", id).insert("id, "+columns+", "+auditNames, append(values, wideOperator, now, wideOperator, now, int64(1))...)
	}
	const touch = ", updated_by = ?, updated_at = ?, version = version + 1"
	inventory := []Statement{
		rowOf("product", "id = ?", item).update(
			"stock = stock - ?, revenue = revenue + ?"+touch,
			"stock = stock + ?, revenue = revenue - ?"+touch,
			quantity, yuan(goodsAmount), wideOperator, now),
		insert("stock_movement", "order_no, product_id, sku, title, warehouse, shelf, batch_no, reason, quantity, unit_price, amount, remark",
			orderNumber, item, sku(item), title(item), "华东一号仓", "A区-03-12", "B20260401", "销售出库", quantity, yuan(price(item)), yuan(goodsAmount), "下单扣减库存"),
	}
	sales := []Statement{
		insert("orders", "order_no, member_id, status, channel, goods_amount, freight, pay_amount, "+
			"receiver, phone, province, city, district, address, remark, deliver_by",
			orderNumber, member, int64(1), "小程序", yuan(goodsAmount), yuan(freight), yuan(total),
			"测试用户", phone(member), "浙江省", wideCity, "西湖区", "示例路 88 号 3 幢 2 单元 501 室", "请在工作日送货，送到前电话联系", now.Add(48*time.Hour)),
		insert("order_item", "order_id, product_id, sku, title, brand, spec, promotion, quantity, unit_price, tax_rate, amount, status",
			id, item, sku(item), title(item), "湖畔茶庄", "特级 250 克", "年中大促", quantity, yuan(price(item)), "0.1300", yuan(goodsAmount), int64(1)),
		rowOf("members", "id = ?", member).update(
			"balance = balance - ?, points = points + ?, order_count = order_count + 1, last_order_at = ?"+touch,
			"balance = balance + ?, points = points - ?, order_count = order_count - 1, last_order_at = ?"+touch,
			yuan(total), total/100, now, wideOperator, now),
	}
	return Order{
		Steps:   []Step{{Database: 0, Statements: inventory}, {Database: 1, Statements: sales}},
		amounts: []int64{-quantity * item, goodsAmount, quantity * item, total, quantity * item, -total, id},
	}
}

// yuan formats cents as a decimal amount, for example 650 as "6.50".
func yuan(cents int64) string { return fmt.Sprintf("%d.%02d", cents/100, cents%100) }
func sku(item int64) string   { return "SKU" + strconv.FormatInt(1_000_000+item, 10) }
func title(item int64) string {
	return "西湖龙井绿茶春茶礼盒 " + strconv.FormatInt(item, 10) + " 号"
}
func phone(member int64) string { return strconv.FormatInt(100_0000_0000+member, 10) }
