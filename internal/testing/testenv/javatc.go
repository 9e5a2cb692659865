package testenv

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"
)

// JavaTCVersion is the version of the Java coordinator that JavaTC starts.
const JavaTCVersion = "1.8.0"

// JavaTCVariable names the environment variable that makes the tests use a Seata 2.x coordinator instead of
// JavaTCVersion. No package registry offers that server, so the variable holds the class path of a server that you have
// built yourself.
const JavaTCVariable = "QIAO_TEST_JAVA_TC"

// JavaTCHost is the default host in the XIDs of a Java coordinator. The coordinator refuses to advertise 127.0.0.1, so
// it advertises an address that RFC 5737 reserves for documentation. This does no harm, because a client with a
// configured list of coordinators connects to the addresses in that list.
const JavaTCHost = "198.51.100.1"

//go:embed javatc
var javaTCFiles embed.FS

// JavaTCOptions holds the settings that a test can choose for a Java coordinator.
type JavaTCOptions struct {
	// Properties are configuration keys of Seata's server and their values, such as
	// "transport.enableTcServerBatchSendResponse": "true".
	Properties map[string]string
	// Host is the IPv4 address that the coordinator advertises in XIDs and registries. The default is JavaTCHost. If
	// clients must reach the coordinator at its advertised address, use a loopback address that it accepts, such as
	// 127.0.0.2.
	Host string
	// Database is the DSN of a database with Seata's tables, as returned by MariaDB, MySQL or PostgreSQL. If it is set,
	// the coordinator stores its transactions there instead of in files.
	Database string
	// JVM holds JVM options, for benchmarks. If it is empty, the coordinator runs with the options of the function
	// Java, which favor a fast start.
	JVM []string
}

// databaseProperties returns the Seata properties that make the coordinator use o.Database, or nil if no database is set.
func (o *JavaTCOptions) databaseProperties() (map[string]string, error) {
	if o.Database == "" {
		return nil, nil
	}
	db, err := toJDBC(o.Database)
	if err != nil {
		return nil, err
	}
	driver := "org.postgresql.Driver"
	if db.kind == "mysql" {
		driver = "com.mysql.cj.jdbc.Driver"
	}
	return map[string]string{
		"seata.store.mode": "db", "seata.store.db.datasource": "druid", "seata.store.db.db-type": db.kind,
		"seata.store.db.driver-class-name": driver, "seata.store.db.url": db.urlWithCredentials(),
		"seata.store.db.user": db.user, "seata.store.db.password": db.password, "seata.store.db.min-conn": "2",
	}, nil
}

// JavaCoordinator is an unmodified Seata server, the Java transaction coordinator (TC), that belongs to one test.
type JavaCoordinator struct {
	t             testing.TB
	dir           string
	classpath     string
	options       JavaTCOptions
	port, webPort int
	cmd           *exec.Cmd
	ended         chan struct{} // closed when cmd has ended
}

// JavaTC starts a Java coordinator for this test alone.
//
// The coordinator and its data are removed when the test ends, and it also dies with
// the test process. Its log is shown if the test fails. If Java or Maven is not
// installed, the test is skipped, or fails in CI (see Missing).
func JavaTC(t testing.TB, options JavaTCOptions) *JavaCoordinator {
	t.Helper()
	c := ReserveJavaTC(t, options)
	c.start()
	return c
}

// ReserveJavaTC is like JavaTC, but only allocates the ports and the directory. Call Restart to start the coordinator.
func ReserveJavaTC(t testing.TB, options JavaTCOptions) *JavaCoordinator {
	t.Helper()
	NeedJava(t)
	if net.ParseIP(options.Host).IsLoopback() {
		NeedLoopback(t, options.Host)
	}
	classpath, err := javaTCClasspath()
	if err != nil {
		t.Fatalf("get the Java coordinator %s from Maven: %v", JavaTCVersion, err)
	}
	c := &JavaCoordinator{t: t, dir: t.TempDir(), classpath: classpath, options: options, port: freePort(t), webPort: freePort(t)}
	if err := copyJavaTCConfig(c.dir); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// A JVM that is to write a class archive, which speeds up later JVMs, must
		// exit normally.
		if c.cmd != nil && KeepsClasses(c.cmd) {
			c.Stop()
		}
		c.Kill()
		if t.Failed() {
			log, _ := os.ReadFile(c.logName())
			t.Logf("log of the Java coordinator:\n%s", tail(log, 20_000))
		}
	})
	return c
}

// Address returns the host:port on which the coordinator listens. It stays the same after Restart.
func (c *JavaCoordinator) Address() string {
	return net.JoinHostPort("127.0.0.1", fmt.Sprint(c.port))
}

// Advertised returns the host:port that the coordinator puts into XIDs and registries.
func (c *JavaCoordinator) Advertised() string {
	return net.JoinHostPort(c.host(), fmt.Sprint(c.port))
}

func (c *JavaCoordinator) host() string {
	if c.options.Host != "" {
		return c.options.Host
	}
	return JavaTCHost
}

// Process returns the coordinator's current process.
func (c *JavaCoordinator) Process() *os.Process { return c.cmd.Process }

// StoreDir returns the directory of the coordinator's file store.
func (c *JavaCoordinator) StoreDir() string { return filepath.Join(c.dir, "store") }

// Kill ends the coordinator with kill -9. It must not be called concurrently with Restart.
func (c *JavaCoordinator) Kill() {
	if c.cmd == nil {
		return
	}
	_ = c.cmd.Process.Kill() // fails only if the process has already ended
	<-c.ended
	c.cmd = nil
}

// Stop shuts the coordinator down with SIGTERM, and kills it if that takes too long. It must not be called concurrently
// with Restart.
func (c *JavaCoordinator) Stop() {
	_ = c.cmd.Process.Signal(syscall.SIGTERM) // fails only if the process has already ended
	select {
	case <-c.ended:
	case <-time.After(StartTimeout):
	}
	c.Kill()
}

// Restart starts a stopped coordinator with its existing port and data, and waits until it is ready.
func (c *JavaCoordinator) Restart() {
	c.t.Helper()
	c.start()
}

func (c *JavaCoordinator) start() {
	c.t.Helper()
	err := c.launch()
	for retries := 0; errors.Is(err, errJVMHung) && retries < 3; retries++ { // about one start in several hundred hangs
		c.t.Logf("start the Java coordinator again: %v", err)
		err = c.launch()
	}
	if err != nil {
		c.t.Fatalf("start the Java coordinator: %v", err)
	}
}

// errJVMHung means that a starting JVM hangs: it is not ready, and has done no work for a minute.
var errJVMHung = errors.New("it stands still; its threads are in the log")

// launch makes one attempt to start the coordinator, and waits until it is ready.
func (c *JavaCoordinator) launch() error {
	args := []string{"-Xmx384m"}
	if len(c.options.JVM) > 0 { // for a benchmark, favor throughput over a fast start
		args = append([]string{"-XX:TieredStopAtLevel=4", "-XX:-UseSerialGC", "-XX:+UseG1GC"}, c.options.JVM...)
	}
	args = append(args,
		"-Dspring.config.location="+filepath.Join(c.dir, "application.yml"),
		fmt.Sprint("-Dserver.port=", c.webPort), fmt.Sprint("-Dseata.server.service-port=", c.port),
		"-Dlogging.file.path="+filepath.Join(c.dir, "logs"),
		"-Dseata.store.file.dir="+filepath.Join(c.dir, "store"),
	)
	database, err := c.options.databaseProperties()
	if err != nil {
		return err
	}
	for _, properties := range []map[string]string{database, c.options.Properties} {
		for key, value := range properties {
			args = append(args, "-D"+key+"="+value)
		}
	}
	mainClass := "io.seata.server.ServerApplication"
	if os.Getenv(JavaTCVariable) != "" {
		mainClass = "org.apache.seata.server.ServerApplication"
	}
	args = append(args, mainClass, "-h", c.host())

	log, err := os.Create(c.logName())
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := Java(c.classpath+":"+c.dir, args...)
	cmd.Dir = c.dir
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // the log shows why it ended
		close(ended)
	}()
	c.cmd = cmd
	c.ended = ended

	if err := c.awaitReady(); err != nil {
		tailLength := 4000
		if errors.Is(err, errJVMHung) {
			_ = c.cmd.Process.Signal(syscall.SIGQUIT) // makes the JVM write a thread dump to the log
			<-time.After(5 * time.Second)
			tailLength = 100_000
		}
		text, _ := os.ReadFile(c.logName())
		c.Kill()
		return fmt.Errorf("%w\n%s", err, tail(text, tailLength))
	}
	return nil
}

// awaitReady waits until the coordinator logs that it is listening, which it does only after it has bound the port. It
// returns errJVMHung if the JVM hangs.
func (c *JavaCoordinator) awaitReady() error {
	ctx, cancel := context.WithTimeout(c.t.Context(), StartTimeout)
	defer cancel()
	lastRunnable := time.Duration(0)
	lastActive := time.Now()
	for {
		// The JVM is active if its runnable time has grown by a second, or has dropped because a thread has ended.
		runnable := runnableTime(c.cmd.Process.Pid)
		if runnable > lastRunnable+time.Second || runnable < lastRunnable {
			lastRunnable = runnable
			lastActive = time.Now()
		} else if time.Since(lastActive) > time.Minute {
			return errJVMHung
		}

		log, err := os.ReadFile(c.logName())
		if err != nil {
			return err
		}
		if bytes.Contains(log, fmt.Appendf(nil, "Server started, service listen port: %d", c.port)) {
			return nil
		}
		select {
		case <-c.ended:
			return errors.New("it ended at once")
		case <-ctx.Done():
			return fmt.Errorf("not ready within %s", StartTimeout)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// runnableTime returns the total time that the threads of a process have spent running or waiting for a CPU. CPU time
// alone would not show that a process is active, because a busy machine may give it almost none.
func runnableTime(pid int) (total time.Duration) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid)) // empty if the process has ended
	for _, thread := range threads {
		text, _ := os.ReadFile(thread)
		var ran, waited time.Duration
		if _, err := fmt.Sscan(string(text), &ran, &waited); err == nil {
			total += ran + waited
		}
	}
	return total
}

func (c *JavaCoordinator) logName() string { return filepath.Join(c.dir, "log") }

// copyJavaTCConfig copies the coordinator's embedded configuration files into dir.
func copyJavaTCConfig(dir string) error {
	for _, name := range []string{"application.yml", "registry.conf", "file.conf"} {
		content, err := javaTCFiles.ReadFile("javatc/" + name)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// javaTCClasspath returns the class path of the Java coordinator. It is resolved only once in each process.
var javaTCClasspath = sync.OnceValues(func() (string, error) {
	if own := os.Getenv(JavaTCVariable); own != "" {
		return own, nil
	}
	pom, err := javaTCFiles.ReadFile("javatc/pom.xml")
	if err != nil {
		return "", err
	}
	return MavenClasspath(pom)
})
