//go:build linux

package contract

import (
	"errors"
	"sync/atomic"

	"github.com/qiao-tx/qiao/tm"
)

const (
	committedValues = "reads.md#a-query-returns-only-committed-values"

	deleteProduct = "DELETE FROM product WHERE id = ?"
	listPrices    = "SELECT price FROM product WHERE shelf = ?"
	sumPrices     = "SELECT sum(price) FROM product WHERE shelf = ?"
	countBargains = "SELECT count(*) FROM product WHERE shelf = ? AND price < 100"
)

var reads = guarantee{"Queries return committed values", append(hermitageByDefault(), []scenario{
	rolledBackRead("dirty-read-by-key", committedValues, 1, cutPrice, loadPrice),
	rolledBackRead("dirty-read-of-list", committedValues, 3, cutPrice, listPrices),
	rolledBackRead("dirty-read-of-join", committedValues, 1, cutPrice, "SELECT b.price FROM product a JOIN product b ON b.code = a.id WHERE a.id = ?"),
	rolledBackRead("dirty-read-of-debit", committedValues, 1, takeStock, loadStock),
	rolledBackRead("dirty-read-of-count", committedValues, 3, cutPrice, countBargains),
	rolledBackRead("dirty-read-of-sum", committedValues, 3, cutPrice, sumPrices),
	rolledBackRead("dirty-read-of-view", committedValues, 1, cutPrice, "SELECT gross FROM offer WHERE id = ?"),
	rolledBackRead("dirty-read-around-subquery", committedValues, 1, cutPrice,
		"SELECT p.price FROM product p WHERE p.id = ? AND EXISTS (SELECT 1 FROM product o WHERE o.code = p.id)"),
	rolledBackRead("dirty-read-of-deleted-key", committedValues, 1, deleteProduct, loadPrice),
	rolledBackRead("dirty-read-of-deleted-unique-value", committedValues, 1, deleteProduct, "SELECT price FROM product WHERE code = ?"),
	rolledBackRead("dirty-read-of-deleted-match", committedValues, 3, deleteProduct, listPrices),
	rolledBackRead("dirty-read-of-large-sum", committedValues, 101, cutPrice, sumPrices),
	rolledBackRead("dirty-read-of-large-list", committedValues, 501, cutPrice, listPrices),
	rolledBackRead("dirty-read-of-union", committedValues, 1, cutPrice, loadPrice+" UNION SELECT 0"),
	{name: "dirty-read-of-replaced-value", states: committedValues, spansEvent: true, run: replacedValueStaysUnseen},
	{name: "dirty-read-of-new-table", states: committedValues, spansEvent: true, run: firstQueryOfATableIsProtected},
	{name: "dirty-read-from-snapshot", states: committedValues, run: snapshotHidesARolledBackValue},
	{name: "dirty-read-in-a-cycle", states: lockFailures, run: cycleOfReadersEnds},
	{name: "half-a-transfer", states: isolation, spansEvent: true, run: sumSeesAllOfATransferOrNothing},
	{name: "own-write", states: committedValues, spansEvent: true, run: transactionReadsItsOwnWrite},
	{name: "reader-blocks-nobody", states: committedValues, run: readerBlocksNoWriter},
	{name: "read-outside", states: isolation, run: queryOutsideSeesCommittedValues},
	{name: "allow-dirty", states: "reads.md#read-without-protection", only: goCallee, run: allowDirtyDoesNotWait},
	{name: "shop-audits", states: isolation, run: checkAudits},
	{name: "locked-limit", states: lockedDecisions, run: lockedParentKeepsALimit},
}...)}

// startReader runs a query about the product in a new transaction, which commits as soon as the query has returned.
func (r *run) startReader(url, query string) (result func() (int64, error)) {
	var value atomic.Int64
	tx := r.begin()
	ended := r.start(func() error { return tx.end(tx.callAt(url, r.reading(querying(&value, query, r.id)))) })
	return func() (int64, error) {
		err := ended()
		return value.Load(), err
	}
}

// rolledBackRead returns a scenario in which a query runs beside a change that is rolled back. The expected result
// comes from the database itself, before the change.
func rolledBackRead(name, states string, products int64, change, query string) scenario {
	return scenario{name: name, states: states, spansEvent: true, run: func(r *run) {
		if products > 1 {
			r.addProducts(r.stockDB, 1, products)
		}
		committed := r.value(r.stockDB.query(query, r.id))
		holder := r.begin()
		r.must(holder.write(change, r.id))
		r.awaitEvent()
		reader := r.startReader(r.anyReplica(), query)
		holder.rollBack()
		r.expectRead(r.value(reader()), committed)
	}}
}

func replacedValueStaysUnseen(r *run) {
	holder := r.begin()
	r.must(holder.write(cutPrice, r.id))
	r.awaitEvent()
	reader := r.startReader(r.anyReplica(), loadPrice)
	r.must(holder.write(cutPrice, r.id))
	holder.commit()
	r.expectRead(r.value(reader()), 100, 40)
}

// firstQueryOfATableIsProtected reads in a replica that has never used the table. It needs both replicas, so it runs
// before the event.
func firstQueryOfATableIsProtected(r *run) {
	table := r.createTable("price INT DEFAULT 100")
	holder := r.begin()
	r.must(holder.callAt(r.replicaURL(0), r.writing(executing("UPDATE "+table+" SET price = 70 WHERE id = ?", r.id))))
	reader := r.startReader(r.replicaURL(1), "SELECT price FROM "+table+" WHERE id = ?")
	holder.rollBack()
	r.expectRead(r.value(reader()), 100)
}

// snapshotHidesARolledBackValue reads a row in the second query of a handler, whose first query ran before the rollback.
func snapshotHidesARolledBackValue(r *run) {
	r.addProducts(r.stockDB, 1, 2)
	holder := r.begin()
	r.must(holder.write(cutPrice, r.id))
	pause := newGate()
	defer pause.open()
	var price atomic.Int64
	tx := r.begin()
	reader := r.start(func() error {
		return tx.end(tx.call(r.reading(inOrder(pause.after(querying(&price, loadPrice, r.id+1)), querying(&price, loadPrice, r.id)))))
	})
	r.must(pause.awaitHandler())
	rollback := r.start(func() error { return holder.end(errDeclined) })
	pause.open()
	r.mustFailWith(errDeclined, rollback())
	r.must(reader())
	r.expectRead(price.Load(), 100)
}

// cycleOfReadersEnds lets two transactions each read the row that the other has changed. Either may fail, but they
// cannot both commit after seeing the other's change.
func cycleOfReadersEnds(r *run) {
	r.addProducts(r.stockDB, 1, 2)
	a, b := r.begin(), r.begin()
	r.must(errors.Join(a.write(cutPrice, r.id), b.write(cutPrice, r.id+1)))
	var seenByA, seenByB atomic.Int64
	endA := r.start(func() error { return a.end(a.call(r.reading(querying(&seenByA, loadPrice, r.id+1)))) })
	errB := b.end(b.call(r.reading(querying(&seenByB, loadPrice, r.id))))
	errA := endA()
	r.expectStored(r.stockDB, sumPrices, 200-ifCommitted(errA, 30)-ifCommitted(errB, 30))
	r.expectRead(ifCommitted(errA, seenByA.Load())+ifCommitted(errB, seenByB.Load()), 0, 100, 170, 200)
}

func sumSeesAllOfATransferOrNothing(r *run) {
	r.addProducts(r.stockDB, 1, 2)
	transfer := r.begin()
	r.must(transfer.write(cutPrice, r.id))
	r.awaitEvent()
	reader := r.startReader(r.anyReplica(), sumPrices)
	r.must(transfer.write("UPDATE product SET price = price + 30 WHERE id = ?", r.id+1))
	transfer.commit()
	r.expectRead(r.value(reader()), 200)
}

func transactionReadsItsOwnWrite(r *run) {
	tx := r.begin()
	r.must(tx.callAt(r.replicaURL(1), r.taking()))
	r.awaitEvent()
	var stock atomic.Int64
	r.must(tx.callAt(r.replicaURL(0), r.reading(querying(&stock, loadStock, r.id))))
	tx.commit()
	r.expectRead(stock.Load(), 70)
}

func readerBlocksNoWriter(r *run) {
	reader := r.begin()
	r.expectRead(r.value(reader.read(loadPrice, r.id)), 100)
	err := r.startWriter(cutPrice, r.id)()
	r.expect(!errors.Is(err, tm.ErrLockConflict), "a plain query has locked its row: %v", err)
	r.must(err)
	reader.commit()
}

func queryOutsideSeesCommittedValues(r *run) {
	r.must(r.begin().write(cutPrice, r.id))
	r.expectRead(r.value(r.newRequest().read(loadPrice, r.id)), 100)
}

func allowDirtyDoesNotWait(r *run) {
	r.must(r.begin().write(cutPrice, r.id))
	var price atomic.Int64
	r.must(r.begin().call(r.reading(within(opAllowDirty, querying(&price, loadPrice, r.id)))))
	r.expectRead(price.Load(), 100, 70)
}

// lockedParentKeepsALimit follows the manual's recipe for a shelf with one place. One transaction frees the place and rolls
// back, while another tries to take it.
func lockedParentKeepsALimit(r *run) {
	const countOthers = "SELECT count(*) FROM product WHERE shelf = ? AND id <> shelf"
	r.addProducts(r.stockDB, 1, 2)
	lockParent := querying(new(atomic.Int64), loadPrice+" FOR UPDATE", r.id)
	takeIfFree := func(s *session) error {
		if taken, err := s.query(countOthers, r.id); err != nil || taken > 0 {
			return err
		}
		return s.exec("INSERT INTO product (id, code, shelf) VALUES (?, ?, ?)", r.id+2, r.id+2, r.id)
	}
	cancellation, booking := r.begin(), r.begin()
	r.must(cancellation.call(r.writing(inOrder(lockParent, executing(deleteProduct, r.id+1)))))
	booked := r.start(func() error { return booking.end(booking.call(r.writing(inOrder(lockParent, takeIfFree)))) })
	cancellation.rollBack()
	r.must(booked())
	r.expectStored(r.stockDB, countOthers, 1)
}
