// Command orders is a sample order service that runs each order as a saga, on several replicas and without a
// coordinator. Start reading at saga.go.
package main

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/saga/sagalog"
)

const usage = `Usage: orders [--dsn DSN [flags]]

Without flags, plays orders of each kind on two replicas and temporary SQLite databases, and checks the books.
With --dsn, runs one replica until it is interrupted.

Example: go run ./samples/orders --dsn postgres://me@localhost/shop --node a --listen 127.0.0.1:8081

Flags:`

func main() {
	var cfg replicaConfig
	flags := flag.NewFlagSet("orders", flag.ExitOnError)
	dsn := flags.String("dsn", "", "the database: postgres://… for PostgreSQL, or user:password@tcp(host:port)/name for MySQL and MariaDB")
	address := flags.String("listen", "127.0.0.1:8080", "the address of the HTTP API")
	flags.StringVar(&cfg.node, "node", "", "the replica's name, different for each running replica (default: the host name)")
	flags.StringVar(&cfg.servicesURL, "services", "", "the URL of the stock, payment and shipping services (default: run them in this process)")
	flags.DurationVar(&cfg.expiry, "expiry", 30*time.Minute, "how long an order waits for its payment")
	flags.DurationVar(&cfg.lease, "lease", 10*time.Second, "how long a replica may be silent before the others take over its orders")
	flags.Usage = func() {
		fmt.Fprintln(flags.Output(), usage)
		flags.PrintDefaults()
	}
	_ = flags.Parse(os.Args[1:]) // it exits on an error

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	switch {
	case flags.NArg() > 0:
		log.Fatalf("unexpected argument %q; see --help", flags.Arg(0))
	case *dsn == "" && flags.NFlag() > 0:
		log.Fatal("these flags configure a replica, which also needs --dsn; the demo takes no flags")
	case cfg.expiry <= 0:
		log.Fatal("--expiry must be positive")
	case *dsn == "":
		if err := runDemo(ctx, os.Stdout); err != nil {
			log.Fatal(err)
		}
	default:
		if err := runOnDatabase(ctx, *dsn, *address, cfg); err != nil {
			log.Fatal(err)
		}
		log.Print("stopped cleanly")
	}
}

func openDSN(dsn string) (db *sql.DB, driver string, err error) {
	if strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://") {
		db, err = sql.Open("pgx", dsn)
		return db, "pgx", err
	}
	cfg, err := mysql.ParseDSN(dsn)
	if err != nil {
		return nil, "", fmt.Errorf("--dsn is neither a postgres:// URL nor a MySQL DSN: %w", err)
	}
	cfg.InterpolateParams = true // a query then takes one round trip instead of two
	db, err = sql.Open("mysql", cfg.FormatDSN())
	return db, "mysql", err
}

// runOnDatabase runs one replica on PostgreSQL, MySQL or MariaDB, and creates the tables that are missing.
func runOnDatabase(ctx context.Context, dsn, address string, cfg replicaConfig) error {
	db, driver, err := openDSN(dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(20)
	db.SetMaxIdleConns(20)
	if err := sagalog.CreateTables(ctx, db); err != nil {
		return err
	}
	if cfg.servicesURL == "" {
		url, stopServices, err := startLocalServices(ctx, db, driver)
		if err != nil {
			return err
		}
		defer stopServices()
		cfg.servicesURL = url
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	defer listener.Close()
	log.Printf("listening on http://%s", listener.Addr())
	return runReplica(ctx, db, listener, cfg)
}
