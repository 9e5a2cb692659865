//go:build linux

package contract

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/tm"
)

const (
	noLostUpdate = "reads.md#no-update-is-lost"

	loadProduct = "SELECT stock, price, version, updated_at FROM product WHERE id = ?"
	saveStock   = "UPDATE product SET stock = 110 WHERE id = ?"
)

var saves = guarantee{"No update is lost", append([]scenario{
	staleSave("stale-save", func(r *run) handler { return executing(saveStock, r.id) }),
	staleSave("stale-save-after-second-query", func(r *run) handler {
		return inOrder(querying(new(atomic.Int64), loadProduct, r.id), executing(saveStock, r.id))
	}),
	staleSave("stale-upsert", func(r *run) handler { return executing(r.upsertStock(), r.id, r.id, r.id) }),
	{name: "stale-save-in-one-process", states: noLostUpdate, run: saveInOneProcessLosesNoSale},
	{name: "stale-delete", states: noLostUpdate, run: deleteLosesNoSale},
	{name: "stale-save-of-missing-row", states: noLostUpdate, run: upsertLosesNoInsert},
	{name: "stale-save-of-price", states: noLostUpdate, run: priceEditLosesNoOtherEdit},
	{name: "stale-save-after-outside-write", states: noLostUpdate, run: saveLosesNoOutsideWrite(0)},
	{name: "stale-save-elsewhere-after-outside-write", states: noLostUpdate, spansEvent: true, run: saveLosesNoOutsideWrite(1)},
	{name: "stale-save-of-new-column", states: noLostUpdate, run: addedColumnIsProtected},
	{name: "stale-save-retried", states: noLostUpdate, run: retryReadsTheNewValue},
	{name: "save-of-rolled-back-value", states: noLostUpdate, spansEvent: true, run: rolledBackValueIsNotSaved},

	safeWrite("relative-update", func(r *run) handler {
		return executing("UPDATE product SET stock = stock + 10, updated_at = ? WHERE id = ?", time.Now().Unix(), r.id)
	}),
	safeWrite("save-of-another-column", func(r *run) handler { return executing("UPDATE product SET price = ? WHERE id = ?", 110, r.id) }),
	safeWrite("save-after-locking-read", (*run).lockAndRestock),
	safeWrite("compare-and-set", func(r *run) handler {
		return r.reloading("", func(stock int64) handler {
			return changingARow("UPDATE product SET stock = ? WHERE id = ? AND stock = ?", stock+10, r.id, stock)
		})
	}),
	safeWrite("save-with-version", func(r *run) handler {
		return r.reloading("", func(stock int64) handler {
			sales := (100 - stock) / 30
			return changingARow("UPDATE product SET stock = ?, version = version + 1 WHERE id = ? AND version = ?", stock+10, r.id, sales)
		})
	}),
	{name: "relative-update-after-event", states: lockFailures, spansEvent: true, run: uncontendedWrite("UPDATE product SET stock = stock + 10 WHERE id = ?")},
	{name: "save-after-event", states: lockFailures, spansEvent: true, run: uncontendedWrite(saveStock)},
	{name: "busy-row", states: noLostUpdate, run: everySaverOfABusyRowSucceeds},
	{name: "shop-saves", states: noLostUpdate, run: checkSaves},
}, indirectSaves...)}

// loadThenSell returns a transaction that has loaded the product, and the result of a sale that has started since.
// If the load has locked the row, the sale is still waiting.
func (r *run) loadThenSell(sell string) (loader *transaction, sale func() error) {
	loader = r.begin()
	r.must(loader.callAt(r.replicaURL(1), r.reading(querying(new(atomic.Int64), loadProduct, r.id))))
	r.awaitEvent()
	return loader, r.startWriter(sell, r.id)
}

// save runs h in another process than the one of loadThenSell, and ends the transaction.
func (tx *transaction) save(h handler) error {
	return tx.end(tx.callAt(tx.run.replicaURL(0), tx.run.writing(h)))
}

// mustSucceedOrConflict ends the attempt if a transaction has failed with anything but a lock conflict.
func (r *run) mustSucceedOrConflict(result error) {
	if result != nil {
		r.mustFailWith(tm.ErrLockConflict, result)
	}
}

// staleSave returns a scenario that adds 10 to the loaded stock of 100 beside a sale. The stock must reflect exactly the
// transactions that commit.
func staleSave(name string, save func(*run) handler) scenario {
	return scenario{name: name, states: noLostUpdate, spansEvent: true, run: func(r *run) {
		loader, sale := r.loadThenSell(takeStock)
		saved := loader.save(save(r))
		r.expectStored(r.stockDB, loadStock, 100+ifCommitted(saved, 10)-ifCommitted(sale(), 30))
		r.must(sale())
		r.mustSucceedOrConflict(saved)
	}}
}

func saveInOneProcessLosesNoSale(r *run) {
	loader := r.begin()
	r.must(loader.callAt(r.replicaURL(0), r.reading(querying(new(atomic.Int64), loadProduct, r.id))))
	sale := r.startWriter(takeStock, r.id)
	saved := loader.save(executing("UPDATE product SET stock = ? WHERE id = ?", 110, r.id))
	r.expectStored(r.stockDB, loadStock, 100+ifCommitted(saved, 10)-ifCommitted(sale(), 30))
	r.must(sale())
	r.mustSucceedOrConflict(saved)
}

// safeWrite is like staleSave for a write that cannot lose the sale, so both must commit. It adds 10 to stock or price.
func safeWrite(name string, write func(*run) handler) scenario {
	return scenario{name: name, states: noLostUpdate, run: func(r *run) {
		loader, sale := r.loadThenSell("UPDATE product SET stock = stock - 30, version = version + 1 WHERE id = ?")
		r.must(loader.save(write(r)))
		r.must(sale())
		r.expectStored(r.stockDB, "SELECT stock + price FROM product WHERE id = ?", 200+10-30)
	}}
}

// reloading returns a handler that loads the product again, and then saves it.
func (r *run) reloading(lockingClause string, save func(stock int64) handler) handler {
	return func(s *session) error {
		stock, err := s.query(loadProduct+lockingClause, r.id)
		if err != nil {
			return err
		}
		return save(stock)(s)
	}
}

func (r *run) lockAndRestock() handler {
	return r.reloading(" FOR UPDATE", func(stock int64) handler {
		return executing("UPDATE product SET stock = ? WHERE id = ?", stock+10, r.id)
	})
}

// changingARow is like executing, but declines if the statement matches no row.
func changingARow(statement string, args ...any) handler {
	return func(s *session) error {
		result, err := s.send(command{Op: opExec, SQL: statement, Args: args})
		if err == nil && result.Value == 0 {
			return errDeclined
		}
		return err
	}
}

func (r *run) upsertStock() string {
	const insert = "INSERT INTO product (id, code, shelf, stock) VALUES (?, ?, ?, 110) "
	if r.stockDB.driver == "mysql" {
		return insert + "ON DUPLICATE KEY UPDATE stock = 110"
	}
	return insert + "ON CONFLICT (id) DO UPDATE SET stock = 110"
}

// expectOneWinner checks that exactly one of two transactions that exclude each other has committed.
func (r *run) expectOneWinner(first, second error) {
	r.expect(first != nil || second != nil, "both transactions have committed")
	if first != nil {
		r.mustFailWith(tm.ErrLockConflict, first)
		r.must(second)
	}
}

// deleteLosesNoSale removes a product of which nothing seemed to be sold.
func deleteLosesNoSale(r *run) {
	loader, seller := r.begin(), r.begin()
	r.expectRead(r.value(loader.read(loadProduct, r.id)), 100)
	sale := r.start(func() error { return seller.save(changingARow(takeStock, r.id)) })
	r.expectOneWinner(loader.save(executing(deleteProduct, r.id)), sale())
}

func upsertLosesNoInsert(r *run) {
	missing := r.id + 1
	loader := r.begin()
	r.expectRead(r.value(loader.read(loadProduct, missing)), 0)
	insert := r.startWriter("INSERT INTO product (id, code, shelf) VALUES (?, ?, ?)", missing, missing, r.id)
	r.expectOneWinner(loader.save(executing(r.upsertStock(), missing, missing, r.id)), insert())
}

// priceEditLosesNoOtherEdit is about a column that is no counter, in a table that may have one.
func priceEditLosesNoOtherEdit(r *run) {
	loader := r.begin()
	price := r.value(loader.read(loadPrice, r.id))
	cut := r.startWriter(cutPrice, r.id)
	saved := loader.save(executing("UPDATE product SET price = ? WHERE id = ?", price+10, r.id))
	r.must(cut())
	r.expectStored(r.stockDB, loadPrice, 70+ifCommitted(saved, 10))
	r.mustSucceedOrConflict(saved)
}

// saveLosesNoOutsideWrite loads in the given replica, and saves in the first.
func saveLosesNoOutsideWrite(replica int) func(*run) {
	return func(r *run) {
		loader := r.begin()
		r.must(loader.callAt(r.replicaURL(replica), r.reading(querying(new(atomic.Int64), loadProduct, r.id))))
		r.must(r.stockDB.exec(takeStock, r.id))
		r.expectOneWinner(loader.save(executing(saveStock, r.id)), nil)
		r.expectStored(r.stockDB, loadStock, 70)
	}
}

func addedColumnIsProtected(r *run) {
	table := r.createTable("price INT DEFAULT 100")
	load := "SELECT * FROM " + table + " WHERE id = ?"
	before := r.begin()
	r.must(before.callAt(r.replicaURL(0), querying(new(atomic.Int64), load, r.id)))
	before.commit()
	r.must(r.stockDB.exec("ALTER TABLE " + table + " ADD COLUMN stock INT NOT NULL DEFAULT 100"))
	time.Sleep(time.Second) // the time that the manual allows for noticing a migration

	loader := r.begin()
	// A driver fails a prepared statement once when its result gets another column.
	r.must(eventually(func() error {
		return loader.callAt(r.replicaURL(0), r.writing(querying(new(atomic.Int64), load, r.id)))
	}))
	sale := r.startWriter("UPDATE "+table+" SET stock = stock - 30 WHERE id = ?", r.id)
	saved := loader.save(executing("UPDATE "+table+" SET stock = 110 WHERE id = ?", r.id))
	r.must(sale())
	r.expectStored(r.stockDB, "SELECT stock FROM "+table+" WHERE id = ?", 70+ifCommitted(saved, 10))
	r.mustSucceedOrConflict(saved)
}

func retryReadsTheNewValue(r *run) {
	seller := r.begin()
	startSale := sync.OnceValue(func() func() error {
		return r.start(func() error { return seller.save(executing(takeStock, r.id)) })
	})
	request := r.newRequest()
	r.must(request.transact("restock", 3, func() error {
		stock, err := request.read(loadStock, r.id)
		if err != nil {
			return err
		}
		startSale()
		return request.write("UPDATE product SET stock = ? WHERE id = ?", stock+10, r.id)
	}))
	sale := startSale()
	r.must(sale())
	r.expectStored(r.stockDB, loadStock, 80)
}

func rolledBackValueIsNotSaved(r *run) {
	holder := r.begin()
	r.must(holder.write(takeStock, r.id))
	r.awaitEvent()
	tx := r.begin()
	saved := r.start(func() error { return tx.save(r.loadAndSave("stock", 10)) })
	holder.rollBack()
	r.expectStored(r.stockDB, loadStock, 100+ifCommitted(saved(), 10))
	r.mustSucceedOrConflict(saved())
}

// uncontendedWrite loads the product before the event, and adds 10 to its stock afterwards.
func uncontendedWrite(statement string) func(*run) {
	return func(r *run) {
		tx := r.begin()
		r.expectRead(r.value(tx.read(loadStock, r.id)), 100)
		r.awaitEvent()
		err := tx.save(executing(statement, r.id))
		if r.event == kill && statement == saveStock && errors.Is(err, tm.ErrLockConflict) {
			// A crash of a database would abort the transaction too. The save must then leave nothing behind.
			r.expectStored(r.stockDB, loadStock, 100)
			return
		}
		r.expect(!errors.Is(err, tm.ErrLockConflict), "a conflict without another transaction: %v", err)
		r.must(err)
		r.expectStored(r.stockDB, loadStock, 110)
	}
}

func everySaverOfABusyRowSucceeds(r *run) {
	results := make([]error, 8)
	var committed atomic.Int64
	for i := range results {
		request := r.newRequest()
		r.background.Go(func() {
			results[i] = request.transact("raise-price", len(results), func() error { return request.call(r.writing(r.loadAndSave("price", 1))) })
			committed.Add(ifCommitted(results[i], 1))
		})
	}
	r.background.Wait()
	r.expectStored(r.stockDB, loadPrice, 100+committed.Load())
	r.must(errors.Join(results...))
}
