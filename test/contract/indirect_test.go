//go:build linux

package contract

import (
	"fmt"
	"strings"
	"sync/atomic"
)

// indirectSaves has the lost updates in which the query does not simply return the column that the write replaces.
var indirectSaves = []scenario{
	{name: "stale-save-of-json-member", states: noLostUpdate, run: saveOfAJSONMemberLosesNoSale},
	{name: "stale-save-of-generated-column", states: noLostUpdate, run: saveOfAGeneratedValueLosesNoSale},
	{name: "stale-save-after-inner-transaction", states: lockFailures, only: goCaller, run: saveLosesNoInnerTransaction(0)},
	{name: "stale-save-across-processes-after-inner-transaction", states: lockFailures, only: goCaller, run: saveLosesNoInnerTransaction(1)},
	{name: "stale-redemption-by-time", states: noLostUpdate, run: voucherIsRedeemedOnce(
		"SELECT id, used_at FROM voucher WHERE id = ? AND used_at IS NULL", "UPDATE voucher SET used_at = CURRENT_TIMESTAMP WHERE id = ?")},
	{name: "stale-redemption-after-count", states: noLostUpdate, run: voucherIsRedeemedOnce(
		"SELECT count(*) FROM voucher WHERE id = ? AND state = 'open'", "UPDATE voucher SET state = 'used' WHERE id = ?")},
}

// expectSaveLosesNoSale loads a stock of 100, and saves 110 beside a sale of 30.
func (r *run) expectSaveLosesNoSale(load, sell, save string) {
	loader := r.begin()
	r.expectRead(r.value(loader.read(load, r.id)), 100)
	sale := r.startWriter(sell, r.id)
	saved := loader.save(executing(save, r.id))
	r.must(sale())
	r.expectStored(r.stockDB, load, 70+ifCommitted(saved, 10))
	r.mustSucceedOrConflict(saved)
}

func saveOfAJSONMemberLosesNoSale(r *run) {
	column := "doc JSON"
	member := "CAST(JSON_EXTRACT(doc, '$.stock') AS SIGNED)"
	set := "JSON_SET(doc, '$.stock', %s)"
	if r.stockDB.driver == "pgx" {
		column = "doc JSONB"
		member = "CAST(doc ->> 'stock' AS INT)"
		set = "jsonb_set(doc, '{stock}', to_jsonb(%s))"
	}
	table := r.createTable(column)
	r.must(r.stockDB.exec("UPDATE " + table + ` SET doc = '{"stock": 100}'`))
	setStock := func(value string) string {
		return "UPDATE " + table + " SET doc = " + fmt.Sprintf(set, value) + " WHERE id = ?"
	}
	r.expectSaveLosesNoSale("SELECT "+member+" FROM "+table+" WHERE id = ?", setStock(member+" - 30"), setStock("110"))
}

func saveOfAGeneratedValueLosesNoSale(r *run) {
	table := r.createTable("stock INT DEFAULT 105, available INT GENERATED ALWAYS AS (stock - 5) STORED")
	r.expectSaveLosesNoSale("SELECT available FROM "+table+" WHERE id = ?",
		"UPDATE "+table+" SET stock = stock - 30 WHERE id = ?", "UPDATE "+table+" SET stock = 115 WHERE id = ?")
}

// saveLosesNoInnerTransaction loads in the given replica, sells in a transaction with RequiresNew, and saves in the first
// replica. If the load has locked the row, that sale fails.
func saveLosesNoInnerTransaction(replica int) func(*run) {
	return func(r *run) {
		outer := r.begin()
		r.must(outer.callAt(r.replicaURL(replica), r.reading(querying(new(atomic.Int64), loadStock, r.id))))
		begin := command{Op: opGlobal, Name: "inner", TimeoutMillis: longTimeout.Milliseconds(), RequiresNew: true}
		sold := outer.block(begin, func(*session) error { return outer.write(takeStock, r.id) })
		saved := outer.save(executing(saveStock, r.id))
		r.expectStored(r.stockDB, loadStock, 100-ifCommitted(sold, 30)+ifCommitted(saved, 10))
		r.expectOneWinner(saved, sold)
	}
}

// voucherIsRedeemedOnce lets two callers run redeem if the query isOpen returns anything but 0.
func voucherIsRedeemedOnce(isOpen, redeem string) func(*run) {
	return func(r *run) {
		table := r.createTable("state VARCHAR(10) DEFAULT 'open', used_at TIMESTAMP NULL")
		isOpen := strings.Replace(isOpen, "voucher", table, 1)
		redeem := strings.Replace(redeem, "voucher", table, 1)
		first, second := r.begin(), r.begin()
		r.expect(r.value(first.read(isOpen, r.id)) != 0, "the new voucher is not open")
		other := r.start(func() error {
			open, err := second.read(isOpen, r.id)
			if err == nil && open == 0 {
				err = errDeclined
			}
			if err != nil {
				return second.end(err)
			}
			return second.save(executing(redeem, r.id))
		})
		r.expectOneWinner(first.save(executing(redeem, r.id)), other())
	}
}
