package txtest_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/server/txtest"
	"github.com/qiao-tx/qiao/tm"
)

type engine struct {
	name, driver string
	dialect      datasource.Dialect
	dsn          func(testing.TB) string
	// serial is the SQL type of a generated key. restart is the statement that makes the key begin at 1 again.
	serial, restart string
}

var (
	sqlite  = engine{"sqlite", "sqlite", datasource.SQLite, testenv.SQLite, "INTEGER PRIMARY KEY AUTOINCREMENT", "DELETE FROM sqlite_sequence"}
	engines = []engine{
		sqlite,
		{"mariadb", "mysql", datasource.MySQL, testenv.MariaDB, "BIGINT AUTO_INCREMENT PRIMARY KEY", "DO 0"},
		{"mysql", "mysql", datasource.MySQL, testenv.MySQL, "BIGINT AUTO_INCREMENT PRIMARY KEY", "DO 0"},
		{"postgresql", "pgx", datasource.PostgreSQL, testenv.PostgreSQL, "BIGSERIAL PRIMARY KEY", "SELECT setval('orders_id_seq', 1, false)"},
	}
)

// shop is an application with generated ids, random texts, timestamps, a foreign key and a table without a key.
type shop struct {
	engine
	t           *testing.T
	coordinator *txtest.Coordinator
	client      *client.Client
	plain, db   *sql.DB
	retries     int
}

// work is the part of an order that the stock service does.
type work func(ctx context.Context, order string) error

func openShop(t *testing.T, e engine, mode datasource.Mode) *shop {
	return openShopWith(t, e, mode, client.Config{})
}

func openShopWith(t *testing.T, e engine, mode datasource.Mode, cfg client.Config) *shop {
	ctx, dsn := t.Context(), e.dsn(t)
	s := &shop{engine: e, t: t, coordinator: txtest.Start(t)}
	var err error
	s.plain, err = sql.Open(e.driver, dsn)
	require.NoError(t, err)
	require.NoError(t, exec(ctx, s.plain,
		"CREATE TABLE orders (id "+e.serial+", token VARCHAR(40) NOT NULL, created TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP)",
		"CREATE TABLE line (order_id BIGINT NOT NULL, pos INT NOT NULL, price DECIMAL(8,2), PRIMARY KEY (order_id, pos), FOREIGN KEY (order_id) REFERENCES orders (id))",
		"CREATE TABLE stock (item VARCHAR(20) NOT NULL PRIMARY KEY, n INT NOT NULL, frozen INT NOT NULL, touched TIMESTAMP NULL, sold_out TIMESTAMP NULL)",
		"CREATE TABLE movement (reference VARCHAR(100), n INT)"))
	require.NoError(t, datasource.CreateUndoTable(ctx, s.plain, e.dialect))
	cfg.Addresses = []string{s.coordinator.Address}
	cfg.ApplicationID = "shop"
	s.client, err = client.Open(ctx, cfg)
	require.NoError(t, err)
	s.db, err = datasource.Open(ctx, s.client.RM(), datasource.Config{Driver: e.driver, DSN: dsn, Mode: mode})
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, errors.Join(s.client.Close(context.Background()), s.db.Close(), s.plain.Close()))
	})
	return s
}

type execer interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
}

func exec(ctx context.Context, db execer, statements ...string) error {
	for _, text := range statements {
		if _, err := db.ExecContext(ctx, text); err != nil {
			return err
		}
	}
	return nil
}

// flow returns a Flow that stores an order, and then calls w.
func (s *shop) flow(w work) txtest.Flow {
	return txtest.Flow{
		Databases: map[string]*sql.DB{"shop": s.db},
		Skip:      []string{"slow reply", "late writes"}, // These checks are slow, and have their own tests.
		Reset: func(ctx context.Context) error {
			return exec(ctx, s.db, "DELETE FROM line", "DELETE FROM orders", "DELETE FROM movement", "DELETE FROM stock", s.restart,
				"INSERT INTO stock VALUES ('tea', 10, 0, '2020-01-01 00:00:00', NULL), ('rice', 5, 0, CURRENT_TIMESTAMP, NULL)")
		},
		Run: func(ctx context.Context) error {
			return s.client.TM().Run(ctx, tm.Options{Name: "order", Retries: s.retries}, func(ctx context.Context) error {
				id, err := s.storeOrder(ctx)
				if err != nil {
					return err
				}
				return w(ctx, id)
			})
		},
	}
}

func (s *shop) storeOrder(ctx context.Context) (id string, err error) {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return "", err
	}
	defer tx.Rollback()
	if err := exec(ctx, tx, "INSERT INTO orders (token) VALUES ('"+rand.Text()+"')"); err != nil {
		return "", err
	}
	if err := tx.QueryRowContext(ctx, "SELECT MAX(id) FROM orders").Scan(&id); err != nil {
		return "", err
	}
	if err := exec(ctx, tx, fmt.Sprintf("INSERT INTO line VALUES (%s, 1, 2.50), (%[1]s, 2, NULL)", id)); err != nil {
		return "", err
	}
	return id, tx.Commit()
}

func updateStock(set string) string {
	return "UPDATE stock SET " + set + ", touched = CURRENT_TIMESTAMP WHERE item = 'tea'"
}

func take(db execer) work {
	return func(ctx context.Context, order string) error {
		return exec(ctx, db, updateStock("n = n - 2"), "INSERT INTO movement VALUES ('"+order+"', 2)")
	}
}

const (
	freeze   = "n = n - 2, frozen = frozen + 2"
	confirm  = "frozen = frozen - 2"
	unfreeze = "n = n + 2, frozen = frozen - 2"
)

// reservation is the argument of TCC actions.
type reservation struct{ Order string }

func (s *shop) register(a tcc.Action[reservation]) work {
	h, err := tcc.Register(s.t.Context(), s.client.RM(), a)
	require.NoError(s.t, err)
	return func(ctx context.Context, order string) error { return h.Try(ctx, reservation{order}) }
}

// fenced returns a TCC action whose try and cancel make the given assignments.
func (s *shop) fenced(try, cancel string) work {
	open := fence.New
	if s.driver == "pgx" {
		open = fence.NewPostgreSQL
	}
	require.NoError(s.t, fence.CreateTable(s.t.Context(), s.plain, s.driver))
	f, err := open(s.plain, "")
	require.NoError(s.t, err)
	phase := func(set string) func(context.Context, *sql.Tx, reservation) error {
		return func(ctx context.Context, tx *sql.Tx, _ reservation) error { return exec(ctx, tx, updateStock(set)) }
	}
	return s.register(fence.Guard(f, fence.Action[reservation]{Name: "reserve", Try: phase(try), Confirm: phase(confirm), Cancel: phase(cancel)}))
}

// overHTTP puts the work behind a URL that differs in each call. The body of the request can be read only once.
func (s *shop) overHTTP(w work) work {
	server := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(reply http.ResponseWriter, r *http.Request) {
		order, err := io.ReadAll(r.Body)
		err = errors.Join(err, w(r.Context(), string(order)))
		if err != nil {
			http.Error(reply, err.Error(), http.StatusInternalServerError)
		}
		if len(order) == 0 {
			s.t.Error("a request has lost its body")
		}
	}), qiaohttp.Config{}))
	s.t.Cleanup(server.Close)
	caller := &http.Client{Transport: &qiaohttp.Transport{Base: server.Client().Transport}}
	return func(ctx context.Context, order string) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL+"/take/"+rand.Text(), io.MultiReader(strings.NewReader(order)))
		if err != nil {
			return err
		}
		response, err := caller.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusOK {
			return errors.New(string(text))
		}
		return err
	}
}

// grpcService runs the work as a gRPC method. It reuses gRPC's health service, whose request has one string field.
type grpcService struct {
	health.UnimplementedHealthServer
	work work
}

func (g grpcService) Check(ctx context.Context, r *health.HealthCheckRequest) (*health.HealthCheckResponse, error) {
	return &health.HealthCheckResponse{}, g.work(ctx, r.GetService())
}

func (s *shop) overGRPC(w work) work {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(s.t, err)
	server := grpc.NewServer(qiaogrpc.ServerOptions(carry.Policy{})...)
	health.RegisterHealthServer(server, grpcService{work: w})
	go func() { _ = server.Serve(listener) }()
	conn, err := grpc.NewClient(listener.Addr().String(), append(qiaogrpc.DialOptions(), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = conn.Close(); server.Stop() })
	return func(ctx context.Context, order string) error {
		_, err := health.NewHealthClient(conn).Check(ctx, &health.HealthCheckRequest{Service: order})
		return err
	}
}

// output collects the log and the failure messages of Atomic, without failing the test.
type output struct {
	testing.TB
	log, failures string
}

func (o *output) Logf(format string, args ...any)   { o.log += fmt.Sprintf(format+"\n", args...) }
func (o *output) Errorf(format string, args ...any) { o.failures += fmt.Sprintf(format+"\n", args...) }

func (s *shop) atomic(f txtest.Flow) *output {
	o := &output{TB: s.t}
	s.coordinator.Atomic(o, f)
	s.t.Log("\n" + o.log + o.failures)
	return o
}
