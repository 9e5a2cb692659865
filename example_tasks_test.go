package qiao_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// startShop starts a coordinator and connects to it, as the package's first example does. It also returns the DSN of a
// new SQLite database, in which it has run the statements of schema.
func startShop(schema string) (q *qiao.App, dsn string, stop func()) {
	dir, err := os.MkdirTemp("", "shop")
	check(err)
	dsn = dir + "/shop.db?_pragma=busy_timeout(60000)"
	migrations, err := sql.Open("sqlite", dsn)
	check(err)
	_, err = migrations.Exec(schema)
	check(errors.Join(err, migrations.Close()))

	coordinator, err := servertest.NewServer()
	check(err)
	q, err = qiao.Connect(context.Background(), "shop", coordinator.Address)
	check(err)
	return q, dsn, func() { check(errors.Join(q.Close(context.Background()), coordinator.Close(), os.RemoveAll(dir))) }
}

// number returns the result of a query for a single integer.
func number(db *sql.DB, query string) (n int) {
	check(db.QueryRow(query).Scan(&n))
	return n
}

// tm.Go starts a goroutine that belongs to the transaction. The commit waits for the goroutine, and the goroutine's error
// rolls everything back.
func Example_goroutines() {
	ctx := context.Background()
	q, dsn, stop := startShop(`CREATE TABLE stock (item TEXT PRIMARY KEY, n INT CHECK (n >= 0));
		INSERT INTO stock VALUES ('hat', 10), ('coat', 1)`)
	defer stop()
	db, err := q.OpenDB(ctx, "sqlite", dsn)
	check(err)

	for range 2 { // there is only one coat
		err := q.Run(ctx, "buy-outfit", func(ctx context.Context) error {
			for _, item := range []string{"hat", "coat"} {
				err := tm.Go(ctx, func(ctx context.Context) error {
					_, err := db.ExecContext(ctx, "UPDATE stock SET n = n - 1 WHERE item = ?", item)
					return err
				})
				if err != nil {
					return err // an earlier goroutine has already failed
				}
			}
			return nil
		})
		fmt.Printf("committed: %t, hats: %d\n", err == nil, number(db, "SELECT n FROM stock WHERE item = 'hat'"))
	}
	// Output:
	// committed: true, hats: 9
	// committed: false, hats: 9
}

// A payment service records a declined card, and then replies with an error. Normally the work of a failed call must not
// commit, so the transaction rolls back even though the caller ignores the error. With tm.AcceptErrors, the record stays.
func Example_acceptErrors() {
	ctx := context.Background()
	q, dsn, stop := startShop("CREATE TABLE declined (card TEXT PRIMARY KEY)")
	defer stop()
	db, err := q.OpenDB(ctx, "sqlite", dsn)
	check(err)

	payments := httptest.NewServer(q.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := db.ExecContext(r.Context(), "INSERT INTO declined VALUES ('4711')"); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.WriteHeader(http.StatusPaymentRequired)
	})))
	defer payments.Close()

	web := &http.Client{Transport: q.Transport(nil)}
	tryCard := func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, payments.URL, nil)
		if err != nil {
			return err
		}
		response, err := web.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusPaymentRequired {
			return fmt.Errorf("pay: %s", response.Status)
		}
		return nil // the order continues even if the card is declined
	}

	err = q.Run(ctx, "pay", tryCard)
	fmt.Printf("mismatch: %t, records: %d\n", errors.Is(err, tm.ErrMismatch), number(db, "SELECT COUNT(*) FROM declined"))

	err = q.Run(ctx, "pay", func(ctx context.Context) error { return tryCard(tm.AcceptErrors(ctx)) })
	fmt.Printf("error: %v, records: %d\n", err, number(db, "SELECT COUNT(*) FROM declined"))
	// Output:
	// mismatch: true, records: 0
	// error: <nil>, records: 1
}

// A counter is a column that transactions only add to or subtract from. Order B takes stock while order A is still open,
// without waiting for A's lock. When A rolls back, Qiao adds A's amount back.
func Example_counters() {
	ctx := context.Background()
	q, dsn, stop := startShop("CREATE TABLE stock (id INTEGER PRIMARY KEY, n INT NOT NULL); INSERT INTO stock VALUES (1, 10)")
	defer stop()
	db, err := q.OpenDBWith(ctx, qiao.DBConfig{Driver: "sqlite", DSN: dsn, Counters: "stock.n"})
	check(err)

	take := func(ctx context.Context, count int) error {
		result, err := db.ExecContext(ctx, "UPDATE stock SET n = n - ? WHERE id = 1 AND n >= ?", count, count)
		if err != nil {
			return err
		}
		if rows, err := result.RowsAffected(); err != nil || rows == 0 {
			return errors.Join(errors.New("sold out"), err)
		}
		return nil
	}
	err = q.Run(ctx, "order-a", func(ctxA context.Context) error {
		if err := take(ctxA, 1); err != nil {
			return err
		}
		// Meanwhile, another customer orders. Their transaction does not use A's context.
		err := q.Run(ctx, "order-b", func(ctxB context.Context) error { return take(ctxB, 2) })
		fmt.Printf("B: %v, stock: %d\n", err, number(db, "SELECT n FROM stock"))
		return errors.New("card declined")
	})
	fmt.Printf("A: %v, stock: %d\n", err, number(db, "SELECT n FROM stock"))
	// Output:
	// B: <nil>, stock: 7
	// A: card declined, stock: 8
}

// A write outside of a global transaction is refused, because it may have lost its context by mistake. AllowLocal says
// that the write is intended.
func ExampleAllowLocal() {
	ctx := context.Background()
	q, dsn, stop := startShop("CREATE TABLE stock (item TEXT PRIMARY KEY, n INT)")
	defer stop()
	db, err := q.OpenDB(ctx, "sqlite", dsn)
	check(err)

	_, err = db.ExecContext(ctx, "INSERT INTO stock VALUES ('hat', 10)")
	fmt.Println("refused:", errors.Is(err, datasource.ErrLocalWrite))

	_, err = db.ExecContext(qiao.AllowLocal(ctx), "INSERT INTO stock VALUES ('hat', 10)")
	fmt.Println("with AllowLocal:", err)
	// Output:
	// refused: true
	// with AllowLocal: <nil>
}

// LocalTables lists the tables that no global transaction changes. Writes to them need neither Run nor AllowLocal.
func ExampleApp_OpenDBWith() {
	ctx := context.Background()
	q, dsn, stop := startShop("CREATE TABLE sessions (id TEXT PRIMARY KEY); CREATE TABLE orders (id TEXT PRIMARY KEY)")
	defer stop()
	db, err := q.OpenDBWith(ctx, qiao.DBConfig{Driver: "sqlite", DSN: dsn, MaxConns: 20, LocalTables: "sessions"})
	check(err)

	_, err = db.ExecContext(ctx, "INSERT INTO sessions VALUES ('s1')")
	fmt.Println("sessions:", err)

	_, err = db.ExecContext(ctx, "INSERT INTO orders VALUES ('o1')")
	fmt.Println("orders refused:", errors.Is(err, datasource.ErrLocalWrite))
	// Output:
	// sessions: <nil>
	// orders refused: true
}
