//go:build unix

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

// JavaTCVariable names the environment variable that has the tests start a coordinator
// of Seata 2.x instead, which no registry offers: the class path of one that you built.
const JavaTCVariable = "QIAO_TEST_JAVA_TC"

// JavaTCHost is the host in the XIDs of a Java coordinator. It refuses to name
// itself 127.0.0.1, so it names itself an address of nobody (RFC 5737); a client
// that has a list of coordinators connects to those all the same.
const JavaTCHost = "198.51.100.1"

//go:embed javatc
var javaTCFiles embed.FS

// JavaTCOptions are what a test may set on a Java coordinator.
type JavaTCOptions struct {
	// Properties are configuration keys of Seata's server and their values, such as
	// "transport.enableTcServerBatchSendResponse": "true".
	Properties map[string]string
	// Host is the IPv4 address in its XIDs and registrations; default JavaTCHost.
	// With one like 127.0.0.2, which it does not refuse, clients can reach it there.
	Host string
	// Database is the DSN of a database with Seata's tables, in which it keeps its
	// transactions instead of in files: as MariaDB, MySQL or PostgreSQL return it.
	Database string
	// JVM are options of the virtual machine, for measuring; default are those of Java,
	// with which it is ready soon.
	JVM []string
}

// database are the properties of a coordinator with a database.
func (o *JavaTCOptions) database() (map[string]string, error) {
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
		"seata.store.db.driver-class-name": driver, "seata.store.db.url": db.forJava(),
		"seata.store.db.user": db.user, "seata.store.db.password": db.password, "seata.store.db.min-conn": "2",
	}, nil
}

// JavaCoordinator is a coordinator of Seata's own, unmodified.
type JavaCoordinator struct {
	t         testing.TB
	dir       string
	classpath string
	options   JavaTCOptions
	port, web int
	cmd       *exec.Cmd
	ended     chan struct{} // closed when cmd has ended
}

// JavaTC starts a Java coordinator for this test alone. It and its data are gone
// when the test ends; it also dies with the test process. Its log is shown when
// the test has failed. Where Java or Maven is missing the test ends as with Missing.
func JavaTC(t testing.TB, options JavaTCOptions) *JavaCoordinator {
	t.Helper()
	c := ReserveJavaTC(t, options)
	c.start()
	return c
}

// ReserveJavaTC is JavaTC, but Restart starts the coordinator.
func ReserveJavaTC(t testing.TB, options JavaTCOptions) *JavaCoordinator {
	t.Helper()
	NeedJava(t)
	classpath, err := javaTCClasspath()
	if err != nil {
		t.Fatalf("get the Java coordinator %s from Maven: %v", JavaTCVersion, err)
	}
	c := &JavaCoordinator{t: t, dir: t.TempDir(), classpath: classpath, options: options, port: freePort(t), web: freePort(t)}
	if err := copyFiles(c.dir); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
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

// Address is the coordinator's host and port. It stays the same after Restart.
func (c *JavaCoordinator) Address() string {
	return net.JoinHostPort("127.0.0.1", fmt.Sprint(c.port))
}

// Advertised is the host and port in its XIDs and registrations.
func (c *JavaCoordinator) Advertised() string {
	return net.JoinHostPort(c.host(), fmt.Sprint(c.port))
}

func (c *JavaCoordinator) host() string {
	if c.options.Host != "" {
		return c.options.Host
	}
	return JavaTCHost
}

// Process is its process now.
func (c *JavaCoordinator) Process() *os.Process { return c.cmd.Process }

// StoreDir is the directory of its file store.
func (c *JavaCoordinator) StoreDir() string { return filepath.Join(c.dir, "store") }

// Kill ends the coordinator with kill -9. It must not be called together with Restart.
func (c *JavaCoordinator) Kill() {
	if c.cmd == nil {
		return
	}
	_ = c.cmd.Process.Kill() // fails only when it has ended
	<-c.ended
	c.cmd = nil
}

// Stop ends the coordinator as SIGTERM does. It must not be called together with
// Restart.
func (c *JavaCoordinator) Stop() {
	_ = c.cmd.Process.Signal(syscall.SIGTERM) // fails only when it has ended
	select {
	case <-c.ended:
	case <-time.After(StartTimeout):
	}
	c.Kill()
}

// Restart starts the killed coordinator again, on its port and data, and returns
// when it is ready.
func (c *JavaCoordinator) Restart() {
	c.t.Helper()
	c.start()
}

func (c *JavaCoordinator) start() {
	c.t.Helper()
	err := c.launch()
	for again := 0; errors.Is(err, errStandsStill) && again < 3; again++ { // seen once in some hundred starts
		c.t.Logf("start the Java coordinator again: %v", err)
		err = c.launch()
	}
	if err != nil {
		c.t.Fatalf("start the Java coordinator: %v", err)
	}
}

// errStandsStill: the virtual machine has done nothing for a minute, and is not ready.
var errStandsStill = errors.New("it stands still; its threads are in the log")

func (c *JavaCoordinator) launch() error {
	args := []string{"-Xmx384m"}
	if len(c.options.JVM) > 0 { // it is to be fast, not ready soon
		args = append([]string{"-XX:TieredStopAtLevel=4", "-XX:-UseSerialGC", "-XX:+UseG1GC"}, c.options.JVM...)
	}
	args = append(args,
		"-Dspring.config.location="+filepath.Join(c.dir, "application.yml"),
		fmt.Sprint("-Dserver.port=", c.web), fmt.Sprint("-Dseata.server.service-port=", c.port),
		"-Dlogging.file.path="+filepath.Join(c.dir, "logs"),
		"-Dseata.store.file.dir="+filepath.Join(c.dir, "store"),
	)
	database, err := c.options.database()
	if err != nil {
		return err
	}
	for _, properties := range []map[string]string{database, c.options.Properties} {
		for key, value := range properties {
			args = append(args, "-D"+key+"="+value)
		}
	}
	main := "io.seata.server.ServerApplication"
	if os.Getenv(JavaTCVariable) != "" {
		main = "org.apache.seata.server.ServerApplication"
	}
	args = append(args, main, "-h", c.host())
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
		_ = cmd.Wait() // how it ended is in its log
		close(ended)
	}()
	c.cmd, c.ended = cmd, ended
	if err := c.await(); err != nil {
		length := 4000
		if errors.Is(err, errStandsStill) {
			_ = c.cmd.Process.Signal(syscall.SIGQUIT) // has it write what each thread does
			<-time.After(5 * time.Second)
			length = 100_000
		}
		text, _ := os.ReadFile(c.logName())
		c.Kill()
		return fmt.Errorf("%w\n%s", err, tail(text, length))
	}
	return nil
}

// await returns when the coordinator has written that it listens, which it does
// only when the port is its own.
func (c *JavaCoordinator) await() error {
	ctx, cancel := context.WithTimeout(c.t.Context(), StartTimeout)
	defer cancel()
	worked, since := time.Duration(0), time.Now()
	for {
		if now := wantedTime(c.cmd.Process.Pid); now > worked+time.Second || now < worked { // a thread has ended
			worked, since = now, time.Now()
		} else if time.Since(since) > time.Minute {
			return errStandsStill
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

// wantedTime is for how long the threads of a process had something to do since they began. A busy machine may have given them next to
// nothing of its processors meanwhile.
func wantedTime(pid int) (all time.Duration) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid)) // none when it has ended
	for _, thread := range threads {
		text, _ := os.ReadFile(thread)
		var ran, waited time.Duration
		if _, err := fmt.Sscan(string(text), &ran, &waited); err == nil {
			all += ran + waited
		}
	}
	return all
}

func (c *JavaCoordinator) logName() string { return filepath.Join(c.dir, "log") }

func copyFiles(dir string) error {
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

// javaTCClasspath is asked of Maven once per process.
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
