package testenv

import (
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

//go:embed rocketmq/pom.xml
var rocketMQPOM []byte

const (
	// RocketMQNameServer is the name server's address in the test's namespace.
	RocketMQNameServer = "127.0.0.1:9876"
	rocketMQVariable   = "QIAO_TEST_ROCKETMQ"
)

// brokerConfig is the template of the broker's configuration. The broker checks back on an undecided transactional
// message after one second, and uses little disk space and memory.
const brokerConfig = `brokerName=broker-a
brokerIP1=127.0.0.1
namesrvAddr=` + RocketMQNameServer + `
storePathRootDir=%[1]s/store
storePathCommitLog=%[1]s/store/commitlog
mappedFileSizeCommitLog=16777216
messageIndexEnable=false
timerWheelEnable=false
diskMaxUsedSpaceRatio=99
waitTimeMillsInSendQueue=60000
osPageCacheBusyTimeOutMills=60000
transactionTimeOut=1000
transactionCheckInterval=1000
transactionCheckMax=1000
`

// RocketMQEnvironment downloads RocketMQ, and returns an environment entry with its class path. Pass the entry to
// RunInNamespace, so that the function RocketMQ can find the jars inside the namespace.
func RocketMQEnvironment(t testing.TB) string {
	t.Helper()
	NeedJava(t)
	classpath, err := MavenClasspath(rocketMQPOM)
	if err != nil {
		t.Fatal(err)
	}
	return rocketMQVariable + "=" + classpath
}

// Broker is a RocketMQ broker that a test may kill.
type Broker struct {
	// Dir is the directory that contains the broker's messages and logs.
	Dir  string
	t    testing.TB
	kill func()
}

// RocketMQ starts a name server and a broker, which stop when the test ends. It must be called inside a network
// namespace (see RunInNamespace). The settings, such as "messageIndexEnable=true", override the broker's configuration.
func RocketMQ(t testing.TB, settings ...string) *Broker {
	t.Helper()
	if !InNamespace() {
		t.Fatal("RocketMQ listens on all interfaces: start it under RunInNamespace")
	}
	b := &Broker{Dir: t.TempDir(), t: t}
	config := fmt.Sprintf(brokerConfig, b.Dir) + strings.Join(settings, "\n")
	if err := os.WriteFile(filepath.Join(b.Dir, "broker.conf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	b.start("org.apache.rocketmq.namesrv.NamesrvStartup")
	b.Restart()
	return b
}

// Kill ends the broker with kill -9. The name server keeps running.
func (b *Broker) Kill() { b.kill() }

// Restart starts a killed broker with its existing data, and waits until it is ready.
func (b *Broker) Restart() {
	b.t.Helper()
	b.kill = b.start("org.apache.rocketmq.broker.BrokerStartup", "-c", filepath.Join(b.Dir, "broker.conf"))
}

func (b *Broker) start(class string, arguments ...string) (kill func()) {
	b.t.Helper()
	options := []string{
		"--add-exports=java.base/jdk.internal.ref=ALL-UNNAMED", "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
		"-Duser.home=" + b.Dir, "-Drocketmq.home.dir=" + b.Dir,
	}
	return StartJava(b.t, os.Getenv(rocketMQVariable), "boot success", options, class, arguments...)
}
