//go:build linux

package seatago

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/cmd/qiao/appbench"
	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var (
	workloadNames = flag.String("workload", "uncontended,flash-sale,hot-counter,new-order", "workloads of qiao bench app")
	modeNames     = flag.String("mode", "all", "none, qiao, qiao-counter, java-seata, seata-go; ratios refer to the first")
	duration      = flag.Duration("duration", 5*time.Second, "how long each workload is timed in each mode")
	warmup        = flag.Duration("warmup", 2*time.Second, "how long it runs before that")
	delay         = flag.Duration("delay", 0, "the network delay of each round trip to a database or coordinator")
	jvmWarmup     = flag.Duration("jvm-warmup", 2*time.Minute, "how long Java runs orders before the first measurement")
	jvmOrders     = flag.Int64("jvm-orders", 50_000, "how many uncontended orders that includes at least")
)

// BenchmarkOrders runs the orders of "qiao bench app" in AT mode with Qiao, Java Seata and seata-go; see "make
// compare". Every service is a separate process that receives its orders over loopback, so all have the same overhead.
func BenchmarkOrders(b *testing.B) {
	workloads, err := appbench.Select(appbench.Workloads(), strings.Split(*workloadNames, ","))
	require.NoError(b, err, "--workload")
	// Orders reach the services as JSON, in which times and decimals lose their types.
	workloads = slices.DeleteFunc(workloads, func(w appbench.Workload) bool { return w.Name == "wide" })
	require.NotEmpty(b, workloads, "--workload wide runs in qiao bench app only")
	ours := testenv.Qiao(b).Address()
	theirs := testenv.JavaTC(b, testenv.JavaTCOptions{
		Host: "127.0.0.2", JVM: []string{"-Xms1g", "-Xmx1g"}, Properties: map[string]string{
			"logging.level.root":                    "OFF", // except for the line that reports readiness:
			"logging.level.io.seata.core.rpc.netty": "INFO", "logging.level.org.apache.seata.core.rpc.netty": "INFO",
		},
	}).Address()
	var network *appbench.Network
	if *delay > 0 {
		network = appbench.NewNetwork(*delay)
		defer network.Close()
		for _, address := range []*string{&ours, &theirs} {
			*address, err = network.Proxy("tcp", *address)
			require.NoError(b, err)
		}
	}
	file := filepath.Join(b.TempDir(), "seatago.yml")
	require.NoError(b, os.WriteFile(file, fmt.Appendf(nil, settings, theirs), 0o600))
	java := javaMode(b, theirs)
	withCounters := goMode(b, "qiao-counter", orderService{Mode: "at-counter", Coordinator: ours})
	withCounters.Only = []string{"flash-sale", "hot-counter", "shop"}
	modes, err := appbench.Select([]appbench.Mode{
		goMode(b, "none", orderService{Mode: "none"}),
		goMode(b, "qiao", orderService{Mode: "at", Coordinator: ours}),
		withCounters,
		java,
		goMode(b, "seata-go", orderService{Settings: file}),
	}, strings.Split(*modeNames, ","))
	require.NoError(b, err, "--mode")

	warmFor := *jvmWarmup
	warmOrders := *jvmOrders
	for _, database := range []struct {
		name, driver string
		start        func(testing.TB) string
	}{{"MariaDB", "mysql", testenv.MariaDB}, {"MySQL", "mysql", testenv.MySQL}, {"PostgreSQL", "pgx", testenv.PostgreSQL}} {
		b.Run(database.name, func(b *testing.B) {
			o := appbench.Options{
				Server: appbench.Server{Driver: database.driver, DSN: database.start(b)}, Workloads: workloads, Modes: modes,
				Warmup: *warmup, Duration: *duration, Timeout: 3 * orderTimeout, Settle: 8 * time.Second, Progress: os.Stderr,
			}
			warmUp(b, o, java, warmFor, warmOrders)
			warmFor, warmOrders = *jvmWarmup/4, *jvmOrders/4 // from now on only the driver and the dialect are new
			o.Network = network
			report, err := appbench.Run(b.Context(), o)
			for i := range report.Results {
				report.Results[i].CPU, report.Results[i].Allocations = nil, nil // these measure the callers, not the service
			}
			fmt.Printf("\n### %s\n\n%s\n", database.name, report.Markdown())
			require.NoError(b, err)
			report.Results = slices.DeleteFunc(report.Results, func(r appbench.Result) bool { return !strings.HasPrefix(r.Mode, "qiao") })
			require.NoError(b, report.Err())
		})
	}
}

// warmUp lets both JVMs compile the code of each workload. It then runs uncontended orders, which give the most
// executions in a given time. Their rates, in the progress lines, show whether the warm-up was long enough.
func warmUp(b *testing.B, o appbench.Options, java appbench.Mode, total time.Duration, orders int64) {
	if total <= 0 {
		return
	}
	java.Name = "warming up Java"
	o.Modes = []appbench.Mode{java}
	o.Warmup = 0
	for _, part := range []struct {
		workloads []appbench.Workload
		lasts     time.Duration
		orders    int64
	}{{o.Workloads, total / 4, 0}, {slices.Repeat(appbench.Workloads()[:1], 4), total * 3 / 4, orders}} {
		n := len(part.workloads)
		o.Workloads = part.workloads
		o.Duration = part.lasts / time.Duration(n)
		o.MinOrders = (part.orders + int64(n) - 1) / int64(n)
		_, err := appbench.Run(b.Context(), o)
		require.NoError(b, err)
	}
}

// goMode starts a process for each measurement, because a client of seata-go cannot be closed.
func goMode(b *testing.B, name string, service orderService) appbench.Mode {
	open := func(ctx context.Context, s appbench.Setup) (appbench.Service, error) {
		if service.Settings != "" && s.Driver != "mysql" {
			return appbench.Service{}, fmt.Errorf("%w: its AT is for MySQL only", errors.ErrUnsupported)
		}
		service.Setup, service.Address = s, testenv.FreeAddress(b)
		config, err := json.Marshal(service)
		if err != nil {
			return appbench.Service{}, err
		}
		p := &child.Process{Name: name, Address: service.Address, Log: filepath.Join(b.TempDir(), "log"),
			Command: []string{os.Args[0], ordersCommand, string(config)}}
		if err := p.Start(ctx); err != nil {
			return appbench.Service{}, err
		}
		return remote(service.Address, s.Workload.Callers, p.Stop)
	}
	return appbench.Mode{Name: name, Baseline: service.Mode == "none", Open: open}
}

// javaMode keeps one JVM, with its optimizing compiler, for all measurements.
func javaMode(b *testing.B, coordinator string) appbench.Mode {
	classpath, err := javapeer.Compile("testdata/java", "testdata/java")
	require.NoError(b, err)
	peer := javapeer.Launch(b, javapeer.Program{Classpath: classpath, Main: "Orders", Options: []string{
		"-XX:TieredStopAtLevel=4", "-XX:-UseSerialGC", "-XX:+UseG1GC", "-Xms1g", "-Xmx1g",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-Dservice.default.grouplist=" + coordinator,
	}})
	return appbench.Mode{Name: "java-seata", Open: func(_ context.Context, s appbench.Setup) (appbench.Service, error) {
		const forPhaseTwo = 8
		peer.Write(javapeer.Command{"urls": []string{jdbcURL(b, s.DSN[0]), jdbcURL(b, s.DSN[1])},
			"pool": cmp.Or(s.Workload.MaxOpenConns, s.Workload.Callers+forPhaseTwo), "timeout": orderTimeout.Milliseconds()})
		peer.Read()
		return remote(fmt.Sprint("127.0.0.1:", peer.Ready.Port), s.Workload.Callers, func() error {
			peer.Write(javapeer.Command{})
			peer.Read()
			return nil
		})
	}}
}

func jdbcURL(b *testing.B, dsn string) string {
	if u, err := url.Parse(dsn); err == nil && u.Scheme == "postgres" {
		return testenv.JDBC(b, dsn) + "&currentSchema=" + u.Query().Get("search_path")
	}
	return testenv.JDBC(b, dsn) + "&cachePrepStmts=true&useServerPrepStmts=true&useLocalSessionState=true" +
		"&prepStmtCacheSize=250&prepStmtCacheSqlLimit=2048"
}

// remote sends orders to the service at address, with a connection for each caller.
func remote(address string, callers int, stop func() error) (appbench.Service, error) {
	idle := make(chan net.Conn, callers)
	closeAll := func() error {
		for len(idle) > 0 {
			_ = (<-idle).Close()
		}
		return stop()
	}
	for range callers {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return appbench.Service{}, errors.Join(err, closeAll())
		}
		idle <- conn
	}
	return appbench.Service{Close: closeAll, Place: func(ctx context.Context, o appbench.Order) error {
		conn := <-idle
		defer func() { idle <- conn }()
		deadline, _ := ctx.Deadline()
		var answer string
		err := cmp.Or(conn.SetDeadline(deadline), json.NewEncoder(conn).Encode(o), json.NewDecoder(conn).Decode(&answer))
		if err != nil {
			_ = conn.Close()        // a late reply must not count for the next order
			time.Sleep(time.Second) // otherwise the caller would spin on the closed connection
			return &appbench.Failure{Cause: "no answer", Example: err.Error()}
		}
		return failure(answer)
	}}, nil
}

var causes = []struct {
	name string
	text *regexp.Regexp
}{
	{"deadlock", regexp.MustCompile(`(?i)deadlock`)},
	{"lock conflict", regexp.MustCompile(`(?i)global lock|lock ?(key)?conflict`)},
	{"too many connections", regexp.MustCompile(`(?i)too many (connections|clients)`)},
	{"timeout", regexp.MustCompile(`(?i)deadline|timed? ?out`)},
	{"other", regexp.MustCompile(`.`)},
}

// failure classifies a service's reply by its text. It returns nil for the empty reply, which means a commit.
func failure(answer string) error {
	for _, cause := range causes {
		if cause.text.MatchString(answer) {
			return &appbench.Failure{Cause: cause.name, Example: answer}
		}
	}
	return nil
}
