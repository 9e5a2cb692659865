package readshop

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/tm"
)

// idleConnections is high enough that no mode spends its time reconnecting.
const idleConnections = 64

var (
	plainClient = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: idleConnections}}
	qiaoClient  = &http.Client{Transport: &qiaohttp.Transport{Base: plainClient.Transport}}
)

// Config holds the settings of a replica, one process of the shop.
type Config struct {
	Address     string
	Driver, DSN string
	PaymentURL  string
	Coordinator string // comma-separated addresses; empty for plain SQL
	Mode        datasource.Mode
	Counters    string
	Without     client.Safeguard
	Repeatable  bool // orders have repeatable reads, and three retries
}

// Serve runs a replica until the process exits. A request such as POST /order?call=URL&call=URL calls the given URLs in
// one global transaction. Each URL is either an endpoint of a replica or the payment provider.
func Serve(ctx context.Context, cfg Config) error {
	pool, manager, err := cfg.connect(ctx)
	if err != nil {
		return err
	}
	pool.SetMaxIdleConns(idleConnections)
	db, err := openGORM(cfg.Driver, pool)
	if err != nil {
		return err
	}

	mux := http.NewServeMux()
	for name, run := range endpoints {
		endpoint := handler(func(r *http.Request, c *checkout) error { return run(db.WithContext(r.Context()), c) })
		mux.Handle("POST /"+name, qiaohttp.Middleware(endpoint, qiaohttp.Config{}))
	}
	mux.Handle("POST /order", handler(func(r *http.Request, c *checkout) error {
		received := *c
		order := func(ctx context.Context) error {
			*c = received // A retry starts afresh.
			return cfg.callAll(ctx, r.URL.Query()["call"], c)
		}
		if manager == nil {
			return order(r.Context())
		}
		opts := tm.Options{Name: "order", RepeatableRead: cfg.Repeatable}
		if cfg.Repeatable {
			opts.Retries = 3
		}
		return manager.Run(r.Context(), opts, order)
	}))
	return http.ListenAndServe(cfg.Address, mux)
}

// connect opens the database. Without a coordinator, it returns a plain pool and a nil transaction manager.
func (cfg Config) connect(ctx context.Context) (*sql.DB, *tm.Manager, error) {
	if cfg.Coordinator == "" {
		pool, err := sql.Open(cfg.Driver, cfg.DSN)
		return pool, nil, err
	}
	c, err := client.Open(ctx, client.Config{Addresses: strings.Split(cfg.Coordinator, ","), ApplicationID: "readshop", Without: cfg.Without})
	if err != nil {
		return nil, nil, err
	}
	pool, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: cfg.Driver, DSN: cfg.DSN, Mode: cfg.Mode, Counters: cfg.Counters})
	return pool, c.TM(), err
}

// callAll posts the checkout to each URL in turn, and stops at the first error.
func (cfg Config) callAll(ctx context.Context, urls []string, c *checkout) error {
	for _, url := range urls {
		httpClient := qiaoClient
		if url == cfg.PaymentURL { // a third party, which does not join the transaction
			httpClient = plainClient
		}
		if err := post(ctx, httpClient, url, c); err != nil {
			return err
		}
	}
	return nil
}

func openGORM(driver string, pool *sql.DB) (*gorm.DB, error) {
	cfg := &gorm.Config{Logger: logger.Discard, TranslateError: true}
	if driver == "pgx" {
		return gorm.Open(postgres.New(postgres.Config{Conn: pool}), cfg)
	}
	return gorm.Open(mysql.New(mysql.Config{Conn: pool}), cfg)
}

// handler decodes the checkout, calls handle, and replies with the updated checkout.
// A checkout is the state of one order, to which each endpoint adds the rows that it
// has read. handler also replies with it after an error, so that the reads of failed
// orders can be checked too.
func handler(handle func(*http.Request, *checkout) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var c checkout
		if err := json.NewDecoder(r.Body).Decode(&c); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if err := handle(r, &c); err != nil {
			c.Error = err.Error()
			w.WriteHeader(http.StatusInternalServerError)
		}
		_ = json.NewEncoder(w).Encode(c) // the caller reports a broken reply
	}
}

// post sends c to a handler and updates it from the reply.
func post(ctx context.Context, httpClient *http.Client, url string, c *checkout) error {
	body, err := json.Marshal(c)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := httpClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if json.Unmarshal(body, c) != nil {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	if response.StatusCode != http.StatusOK {
		return errors.New(c.Error)
	}
	return nil
}
