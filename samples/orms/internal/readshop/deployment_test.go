package readshop

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// TestMain runs a replica instead of the tests if the arguments are "replica" and a Config in JSON.
func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != "replica" {
		os.Exit(m.Run())
	}
	var cfg Config
	if err := json.Unmarshal([]byte(os.Args[2]), &cfg); err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(Serve(context.Background(), cfg)) }()
	_, _ = io.Copy(io.Discard, os.Stdin) // until the parent stops the replica or dies
}

type database struct {
	name, driver string
	create       func(testing.TB) (dsn string)
}

var (
	mariaDB    = database{"MariaDB", "mysql", testenv.MariaDB}
	mySQL      = database{"MySQL", "mysql", testenv.MySQL}
	postgreSQL = database{"PostgreSQL", "pgx", testenv.PostgreSQL}
)

type mode struct {
	name                       string
	plain                      bool
	source                     datasource.Mode
	repeatable, uncheckedReads bool
	// program and coordinator, if set, replace this test binary and the shared coordinator.
	program, coordinator string
}

func (m mode) String() string { return m.name }

var errDeclined = errors.New("the payment was declined")

// deployment runs two replicas of the shop, with a database and a payment provider that no other deployment uses.
type deployment struct {
	t        testing.TB
	config   Config
	workload workload
	db       *gorm.DB // bypasses Qiao
	replicas [2]*child.Process
	ledger   *ledger
	numbers  atomic.Int64
	payments sync.Map // request number -> func() to run during its payment call
}

func deploy(t testing.TB, coordinator string, db database, m mode, w workload) *deployment {
	d := &deployment{t: t, workload: w, ledger: newLedger(!m.plain)}
	d.config = Config{Driver: db.driver, DSN: db.create(t), Mode: m.source, Repeatable: m.repeatable}
	if m.uncheckedReads {
		d.config.Without = client.CommittedReads
	}
	if w.hotCounter && m.source != datasource.XA {
		d.config.Counters = "products.stock"
	}
	if !m.plain {
		d.config.Coordinator = cmp.Or(m.coordinator, coordinator)
	}
	d.prepareDatabase()
	provider := httptest.NewServer(handler(d.handlePayment))
	t.Cleanup(provider.Close)
	d.config.PaymentURL = provider.URL
	for i := range d.replicas {
		d.replicas[i] = launchReplica(t, cmp.Or(m.program, os.Args[0]), d.config)
	}
	for _, replica := range d.replicas {
		require.NoError(t, replica.Await(t.Context()))
	}
	return d
}

func (d *deployment) prepareDatabase() {
	t := d.t
	dialect := datasource.PostgreSQL
	analyze := "ANALYZE "
	if d.config.Driver == "mysql" {
		dialect = datasource.MySQL
		analyze = "ANALYZE TABLE "
		cfg, err := mysql.ParseDSN(d.config.DSN)
		require.NoError(t, err)
		cfg.ParseTime = true
		d.config.DSN = cfg.FormatDSN()
	}
	pool, err := sql.Open(d.config.Driver, d.config.DSN)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, pool.Close()) })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), pool, dialect))
	d.db, err = openGORM(d.config.Driver, pool)
	require.NoError(t, err)
	require.NoError(t, Seed(d.db, cmp.Or(d.workload.pastOrders, userCount), d.workload.jobs))
	// Without statistics, query plans would change in the middle of a run.
	require.NoError(t, d.db.Exec(analyze+"users, categories, products, orders, settings, jobs").Error)
}

func launchReplica(t testing.TB, program string, cfg Config) *child.Process {
	cfg.Address = testenv.FreeAddress(t)
	argument, err := json.Marshal(cfg)
	require.NoError(t, err)
	p := &child.Process{
		Name: "replica", Address: cfg.Address, Log: filepath.Join(t.TempDir(), "log"),
		Command: []string{program, "replica", string(argument)},
	}
	require.NoError(t, p.Launch())
	t.Cleanup(func() {
		require.NoError(t, p.Stop())
		if text, _ := os.ReadFile(p.Log); t.Failed() && len(text) > 0 {
			t.Logf("log of a replica:\n%s", text)
		}
	})
	return p
}

func (d *deployment) handlePayment(_ *http.Request, c *checkout) error {
	if during, ok := d.payments.Load(c.Number); ok {
		during.(func())()
	}
	if c.Quantity == declinedQuantity {
		return errDeclined
	}
	return nil
}

// place sends one request and records it in the ledger. It returns nil if the order was committed, errDeclined if its
// payment was declined, and otherwise the cause of the failure.
func (d *deployment) place(c checkout, calls []string, duringPayment func()) error {
	d.payments.Store(c.Number, duringPayment)
	defer d.payments.Delete(c.Number)
	query := url.Values{}
	for i, call := range calls {
		query.Add("call", d.url(c.Number+1+i, call))
	}
	err := post(d.t.Context(), plainClient, d.url(c.Number, "order?"+query.Encode()), &c)
	if c.Error == errDeclined.Error() {
		err = errDeclined
	}
	d.ledger.record(c, calls, err)
	return err
}

func (d *deployment) url(turn int, endpoint string) string {
	if endpoint == pay {
		return d.config.PaymentURL
	}
	if d.workload.oneReplica {
		turn = 0
	}
	return "http://" + d.replicas[turn%len(d.replicas)].Address + "/" + endpoint
}

// tally counts the outcomes of orders. A failed request of the admin counts as a failed order.
type tally struct {
	mu                                    sync.Mutex
	Orders, Committed, Failed, AdminSaves int
	Errors                                []string // only the first few errors
	Seconds                               float64
}

func (t *tally) add(admin bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil && !errors.Is(err, errDeclined) {
		t.Failed++
		if len(t.Errors) < 3 {
			t.Errors = append(t.Errors, err.Error())
		}
	}
	if admin {
		t.AdminSaves++
		return
	}
	t.Orders++
	if err == nil {
		t.Committed++
	}
}

// run places orders while more returns true, adds their outcomes to total, and waits for their phase two.
func (d *deployment) run(total *tally, callers int, payment time.Duration, more func() bool) {
	pause := func() { time.Sleep(payment) } // the latency of the payment provider
	start := time.Now()
	done := make(chan struct{})
	var customers, admin sync.WaitGroup
	for range callers {
		customers.Go(func() {
			for more() {
				c, calls := d.workload.order(int(d.numbers.Add(1)))
				total.add(false, d.place(c, calls, pause))
			}
		})
	}
	if d.workload.admin {
		admin.Go(func() { d.runAdmin(total, pause, done) })
	}
	customers.Wait()
	total.Seconds += time.Since(start).Seconds()
	close(done)
	admin.Wait()
	d.settle()
}

func (d *deployment) runAdmin(total *tally, pause func(), done <-chan struct{}) {
	for {
		c, _ := d.workload.order(int(d.numbers.Add(1)))
		total.add(true, d.place(c, loadAndSave, pause))
		select {
		case <-done:
			return
		case <-time.After(250 * time.Millisecond):
		}
	}
}

// settle waits until the coordinator has finished every transaction.
func (d *deployment) settle() {
	start := time.Now()
	for d.metric("qiao_store_transactions") > 0 {
		require.Less(d.t, time.Since(start), 2*time.Minute, "the coordinator still has unfinished transactions")
		time.Sleep(10 * time.Millisecond)
	}
}

// metric returns the sum over the coordinator's nodes.
func (d *deployment) metric(name string) (sum float64) {
	if d.config.Coordinator == "" {
		return 0
	}
	for node := range strings.SplitSeq(d.config.Coordinator, ",") {
		values, err := scrape.Fetch(d.t.Context(), "http://"+node+"/metrics")
		require.NoError(d.t, err)
		require.Contains(d.t, values, name)
		sum += values[name]
	}
	return sum
}
