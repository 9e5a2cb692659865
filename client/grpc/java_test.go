//go:build linux

package grpc_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// javaAndGo is a test environment with a Go service on SQLite and a Java service on MySQL. They call each other over
// gRPC. The Java service uses Seata's interceptors.
type javaAndGo struct {
	*goService
	java       *javapeer.Peer
	javaTarget string // the gRPC target of the Java service
	javaRows   *sql.DB
}

func startTogether(t *testing.T) *javaAndGo {
	t.Helper()
	testenv.NeedJava(t)
	coordinator := servertest.Start(t)
	w := &javaAndGo{goService: startGo(t, coordinator)}
	dsn := testenv.MySQLServers()[0].Database(t)
	var err error
	w.javaRows, err = sql.Open("mysql", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, w.javaRows.Close()) })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), w.javaRows, datasource.MySQL))
	fill(t, w.javaRows)
	w.java = javapeer.Launch(t, javapeer.Program{
		Classpath: compileJava(t), Main: "qiao.Rpc", Args: []string{"java-service"},
		Options: []string{"-Dservice.default.grouplist=" + coordinator},
	})
	w.javaTarget = fmt.Sprintf("127.0.0.1:%d", w.java.Must(javapeer.Command{"op": "serve", "url": testenv.JDBC(t, dsn)}).Port)
	return w
}

// compileJava returns the class path of testdata/java.
func compileJava(t *testing.T) string {
	t.Helper()
	pom, err := os.ReadFile("testdata/java/pom.xml")
	require.NoError(t, err)
	libraries, err := testenv.MavenClasspath(pom)
	require.NoError(t, err)
	source, err := os.ReadFile("testdata/java/qiao/Rpc.java")
	require.NoError(t, err)
	jar, err := testenv.CompileJava(libraries, map[string][]byte{"Rpc.java": source}, "testdata/java")
	require.NoError(t, err)
	return jar + ":" + libraries
}

func TestGoAndJavaOverGRPC(t *testing.T) {
	w := startTogether(t)
	for _, stream := range []bool{false, true} {
		kind := map[bool]string{false: "unary", true: "stream"}[stream]
		t.Run("Java begins, Go takes part, "+kind, func(t *testing.T) { w.testJavaBegins(t, stream) })
		t.Run("Go begins, Java takes part, "+kind, func(t *testing.T) { w.testGoBegins(t, stream) })
	}
	t.Run("the branch type", w.testBranchType)
	t.Run("no XID", func(t *testing.T) {
		a := w.java.Do(javapeer.Command{"op": "call", "target": w.target, "xid": "nonsense", "words": []string{add}})
		assert.Contains(t, a.Error, "INVALID_ARGUMENT")
		assert.Contains(t, a.Error, "malformed XID")
	})
}

func (w *javaAndGo) testJavaBegins(t *testing.T, stream bool) {
	for _, decision := range []string{"commit", "rollback"} {
		before := w.balance(t)
		x := w.java.Must(javapeer.Command{"op": "begin"}).XID
		a := w.java.Must(javapeer.Command{"op": "call", "target": w.target, "xid": x, "stream": stream, "words": []string{add, add}})
		assert.Equal(t, []string{x + " AT", x + " AT"}, a.Events)
		assert.Equal(t, before+2, w.balance(t))
		status := w.java.Must(javapeer.Command{"op": decision, "xid": x}).Status
		if decision == "commit" {
			assert.Equal(t, "Committed", status)
			assert.Equal(t, before+2, w.balance(t))
		} else {
			assert.Equal(t, "Rollbacked", status)
			assert.Equal(t, before, w.balance(t))
		}
	}
}

func (w *javaAndGo) testGoBegins(t *testing.T, stream bool) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	conn := dial(t, w.javaTarget)
	call := func(ctx context.Context, statement string) (string, error) {
		if !stream {
			return ask(ctx, conn, statement)
		}
		s, err := talk(ctx, conn)
		if err != nil {
			return "", err
		}
		if err := errors.Join(s.SendMsg(message(statement)), s.CloseSend()); err != nil {
			return "", err
		}
		answer, err := s.hear()
		if err != nil {
			return "", err
		}
		_, end := s.hear()
		assert.ErrorIs(t, end, io.EOF)
		return answer, nil
	}
	for statement, fails := range map[string]bool{add: false, ruin: true} {
		before, here := read(t, w.javaRows), w.balance(t)
		err := w.app.TM().Run(ctx, tm.Options{Name: "from Go", Timeout: 10 * time.Minute}, func(ctx context.Context) error {
			if _, err := w.db.ExecContext(ctx, add); err != nil {
				return err
			}
			got, err := call(ctx, add)
			assert.Equal(t, xid.FromContext(ctx)+" AT", got)
			if err != nil {
				return err
			}
			assert.Equal(t, before+1, read(t, w.javaRows))
			_, err = call(ctx, statement)
			return err
		})
		if fails {
			assert.ErrorContains(t, err, "nothing")
			// Java's first rollback may be so slow that the coordinator replies before it has finished.
			require.Eventually(t, func() bool { return read(t, w.javaRows) == before && w.balance(t) == here }, 4*time.Minute, 20*time.Millisecond, "all is undone")
			continue
		}
		require.NoError(t, err)
		assert.Equal(t, []int{before + 2, here + 1}, []int{read(t, w.javaRows), w.balance(t)})
	}
}

// testBranchType checks that a call from a TCC try function does not use AT in the called service, whether Go or Java
// is the caller.
func (w *javaAndGo) testBranchType(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	conn := dial(t, w.javaTarget)
	errStop := errors.New("stop")
	before := read(t, w.javaRows)
	err := w.app.TM().Run(ctx, tm.Options{Name: "TCC from Go", Timeout: 10 * time.Minute}, func(ctx context.Context) error {
		got, err := ask(xid.WithBranchType(ctx, xid.TypeTCC), conn, add)
		assert.Equal(t, xid.FromContext(ctx)+" TCC", got)
		return errors.Join(err, errStop)
	})
	require.ErrorIs(t, err, errStop)
	assert.Equal(t, before+1, read(t, w.javaRows), "for the try's cancel to give back")

	here := w.balance(t)
	x := w.java.Must(javapeer.Command{"op": "begin"}).XID
	a := w.java.Must(javapeer.Command{"op": "call", "target": w.target, "xid": x, "tcc": true, "words": []string{add}})
	assert.Equal(t, []string{x + " TCC"}, a.Events)
	assert.Equal(t, "Rollbacked", w.java.Must(javapeer.Command{"op": "rollback", "xid": x}).Status)
	assert.Equal(t, here+1, w.balance(t))
}
