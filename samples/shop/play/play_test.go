//go:build linux

package play_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/samples/shop/play"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

var binaries string // the directory that holds the built programs

func TestMain(m *testing.M) {
	testenv.UsesTree()
	var err error
	binaries, err = os.MkdirTemp("", "qiao-shop-test-")
	if err != nil {
		panic(err)
	}
	if err := os.Setenv("MAVEN_OPTS", testenv.MavenOptions+" "+os.Getenv("MAVEN_OPTS")); err != nil {
		panic(err)
	}
	code := leaks.Run(m)
	if err := os.RemoveAll(binaries); err != nil {
		panic(err)
	}
	os.Exit(code)
}

// The programs are built once for all tests. The Java programs are built only if a JDK is installed.
var (
	goPrograms = sync.OnceValues(func() (play.Programs, error) {
		given := play.Programs{StartTimeout: testenv.StartTimeout}
		if qiao := os.Getenv(testenv.QiaoVariable); qiao != "" {
			given.Coordinator = []string{qiao, "child", "server"}
		}
		return play.Build(context.Background(), binaries, play.Config{RPC: "dubbo", Programs: given})
	})
	allPrograms = sync.OnceValues(func() (play.Programs, error) {
		inGo, err := goPrograms()
		if err != nil {
			return inGo, err
		}
		return play.Build(context.Background(), binaries, play.Config{RPC: "dubbo", Java: service.Names, Programs: inGo})
	})
)

// mix is one combination of transport, mode and languages in the test matrix.
type mix struct {
	rpc  string
	mode service.Mode
	java string
	kill bool
}

func (m mix) String() string {
	name := m.rpc + " " + string(m.mode)
	if m.java != "" {
		name += " java " + m.java
	}
	return name
}

// every makes the tests run all mixes. Without it they run a subset, which still covers each transport, each mode, and
// calls in both directions between Go and Java.
var every = flag.Bool("every", false, "run every mix of transport, mode and languages (make shops)")

// chosen returns the mixes to run: the essential mixes, and with the flag -every also the others.
func chosen(essential []mix, others ...mix) []mix {
	if *every {
		return append(essential, others...)
	}
	return essential
}

func runAll(t *testing.T, programs play.Programs, mixes []mix) {
	for _, m := range mixes {
		t.Run(m.String(), func(t *testing.T) {
			t.Parallel() // the shops spend more time waiting than computing
			dsn := ""    // a shop that is all in Go needs a database server only for XA
			if m.java != "" || m.mode == service.XA {
				dsn = testenv.MariaDB(t)
			}
			m.run(t, programs, dsn)
		})
	}
}

// A Java service is called by Go services, and calls Go services, over HTTP and gRPC and in every mode.
func TestGoAndJavaInOneTransaction(t *testing.T) {
	testenv.Integration(t)
	testenv.NeedJava(t)
	programs, err := allPrograms()
	require.NoError(t, err)
	runAll(t, programs, chosen([]mix{
		{"http", service.AT, "order", false}, {"http", service.XA, "stock", true}, {"http", service.Saga, "stock", false},
		{"grpc", service.AT, "account", false}, {"grpc", service.TCC, "order", false},
	},
		mix{"http", service.Saga, "stock,account,points", true}, mix{"grpc", service.AT, "stock,account", false},
		mix{"http", service.AT, "stock", true}, mix{"http", service.TCC, "stock,points", false}, mix{"http", service.TCC, "order", true},
		mix{"grpc", service.AT, "order", false}, mix{"grpc", service.TCC, "stock", false}, mix{"grpc", service.XA, "order", false},
	))
}

// programsVariable is the environment variable that passes the built programs to the test process inside the network
// namespace.
const programsVariable = "QIAO_TEST_SHOP_PROGRAMS"

// isolated builds the programs, and runs the test a second time in a network namespace. There it calls run with the
// programs. The namespace is needed because Dubbo in Java does not listen on loopback addresses.
func isolated[P any](t *testing.T, build func() (P, error), run func(P)) {
	testenv.Integration(t)
	if built := os.Getenv(programsVariable); built != "" {
		var programs P
		require.NoError(t, json.Unmarshal([]byte(built), &programs))
		run(programs)
		return
	}
	testenv.NeedJava(t)
	programs, err := build()
	require.NoError(t, err)
	built, err := json.Marshal(programs)
	require.NoError(t, err)
	var out bytes.Buffer
	again := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.count=1", "-test.run=^"+t.Name()+"$",
		fmt.Sprint("-every=", *every), fmt.Sprint("-orders=", *springOrders))
	again.Env = append(testenv.WithoutServers(os.Environ()), programsVariable+"="+string(built))
	again.Stdout, again.Stderr = &out, &out
	err = child.Isolated(again)
	if errors.Is(err, child.ErrNotIsolated) {
		testenv.Missing(t, "a network namespace", err.Error())
	}
	t.Log(&out)
	require.NoError(t, err)
	require.Contains(t, out.String(), "--- PASS: "+t.Name())
}

// This test covers calls from Java to Go. TestTutorial covers the other direction.
func TestGoAndJavaOverDubbo(t *testing.T) {
	isolated(t, allPrograms, func(programs play.Programs) {
		runAll(t, programs, chosen([]mix{{"dubbo", service.TCC, "order", true}},
			mix{"triple", service.AT, "stock", false}, mix{"triple", service.AT, "points", false}, mix{"triple", service.AT, "order", false}, mix{"triple", service.TCC, "stock", true},
			mix{"dubbo", service.XA, "order", false}, mix{"triple", service.XA, "stock", false},
		))
	})
}

func TestGoAlone(t *testing.T) {
	testenv.Integration(t)
	programs, err := goPrograms()
	require.NoError(t, err)
	runAll(t, programs, chosen([]mix{
		{"http", service.AT, "", true}, {"http", service.XA, "", true}, {"http", service.Saga, "", true},
		{"grpc", service.TCC, "", true}, {"dubbo", service.AT, "", true}, {"triple", service.TCC, "", false},
	},
		mix{"http", service.TCC, "", true}, mix{"grpc", service.AT, "", false}, mix{"grpc", service.Saga, "", false},
		mix{"dubbo", service.TCC, "", false}, mix{"triple", service.AT, "", false}, mix{"triple", service.TCC, "", true},
		mix{"triple", service.Saga, "", false},
	))
}

func (m mix) run(t *testing.T, programs play.Programs, dsn string) {
	t.Helper()
	var out bytes.Buffer
	cfg := play.Config{RPC: m.rpc, Mode: m.mode, MySQL: dsn, NoKill: !m.kill, Programs: programs, Out: &out}
	if m.java != "" {
		cfg.Java = strings.Split(m.java, ",")
	}
	if cfg.NeedsIsolation() {
		cfg.Host = child.IsolatedAddress
	}
	report, err := play.Run(t.Context(), cfg)
	require.NoError(t, err, "%s", &out)
	require.True(t, report.Consistent)
	require.True(t, strings.HasSuffix(out.String(), "\nconsistent: yes\n"), "%s", &out)
	answers := map[string]int{}
	for _, o := range report.Orders {
		answers[o.Answer]++
		m.checkPath(t, o)
	}
	want := map[string]int{"placed": 2, "refused: no stock": 1, "refused: no money": 1}
	if m.kill && m.mode == service.Saga {
		want["refused: no money"]++
		want["unknown"]++
	} else if m.kill {
		want["placed"]++
	}
	if m.kill {
		assert.NotZero(t, answers["failed"], "the service that was down fails its order")
	}
	delete(answers, "failed") // more orders may fail while a restarted service is not ready yet
	assert.Equal(t, want, answers)
	if t.Failed() {
		t.Logf("%s", &out)
	}
}

// checkEnd checks that a branch has gone through phase two, at the request of the coordinator or of the saga engine.
func (m mix) checkEnd(t *testing.T, o play.Order, b play.Branch) {
	t.Helper()
	if m.mode != service.Saga {
		assert.Positive(t, b.Orders, "%s: %s has no second phase", o.Tale, b.Service)
		return
	}
	ends := []string{"undone", "failed"}
	if o.Outcome == play.Committed {
		ends = []string{"done"}
	}
	if o.Answer == "unknown" {
		ends = append(ends, "") // a step that was registered just before its service died has no end, and is registered again
	}
	assert.Contains(t, ends, b.PhaseTwo, "%s: %s", o.Tale, b.Service)
}

// checkPath checks that the observed transaction has the mix's mode and languages. It also checks that each service
// that must have taken part, given the customer's response, has a branch.
func (m mix) checkPath(t *testing.T, o play.Order) {
	t.Helper()
	assert.Equal(t, "order", o.Path.Began, o.Tale)
	services := map[string]bool{}
	for _, b := range o.Path.Branches {
		services[b.Service] = true
		language := "go"
		if strings.Contains(m.java, b.Service) {
			language = "java"
		}
		assert.Equal(t, language, b.Language, "%s: %s", o.Tale, b.Service)
		assert.Equal(t, strings.ToUpper(string(m.mode)), b.Mode, "%s: %s", o.Tale, b.Service)
		if b.ID != 0 { // the ID is 0 if the coordinator refused the branch, which makes the order fail
			m.checkEnd(t, o, b)
		}
	}
	if o.Answer == "placed" || o.Answer == "unknown" { // a killed order service resumes its saga after the restart
		assert.Equal(t, play.Committed, o.Outcome, o.Tale)
		assert.Len(t, services, len(service.Names), o.Tale)
		return
	}
	assert.Equal(t, play.RolledBack, o.Outcome, o.Tale)
	assert.True(t, services["order"], o.Tale)
	switch o.Answer {
	case "refused: no money":
		assert.True(t, services["stock"], o.Tale)
	case "refused: no stock": // under AT, an UPDATE that matches no row registers no branch
		assert.Equal(t, m.mode != service.AT, services["stock"], o.Tale)
	}
}

func TestWrongSettings(t *testing.T) {
	whole := play.Config{RPC: "http", Mode: service.AT}
	for want, spoil := range map[string]func(*play.Config){
		`--rpc "pigeon": want one of http`:          func(c *play.Config) { c.RPC = "pigeon" },
		`--mode: no mode "2pc": want one of [at xa`: func(c *play.Config) { c.Mode = "2pc" },
		`--java "bakery": want some of order,stock`: func(c *play.Config) { c.Java = []string{"bakery"} },
		`--java: stock is there twice`:              func(c *play.Config) { c.Java = []string{"stock", "stock"} },
		`order cannot be in Java in mode saga`:      func(c *play.Config) { c.Mode, c.Java = service.Saga, []string{"stock", "order"} },
		`--mysql: invalid DSN`:                      func(c *play.Config) { c.MySQL = "nonsense" },
		`create database qiao_shop_`:                func(c *play.Config) { c.MySQL = "nobody@tcp(127.0.0.1:1)/" },
	} {
		cfg := whole
		spoil(&cfg)
		_, err := play.Run(t.Context(), cfg)
		assert.ErrorContains(t, err, want)
	}
}
