package rocketmq_test

import (
	"context"
	"flag"
	"os"
	"testing"

	"github.com/apache/rocketmq-client-go/v2/rlog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	qiao "github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// neighbours enables the tests with Java Seata's producer. The command "make neighbours" sets it.
var neighbours = flag.Bool("neighbours", false, "also test beside Java Seata's producer")

// senderVariable is the environment variable that holds the class path of the Java service.
const senderVariable = "QIAO_TEST_ROCKETMQ_JAVA"

// senderClasspath compiles the Java service and returns its class path. It needs the network, so call it before
// entering the test's namespace.
func senderClasspath(t *testing.T) string {
	t.Helper()
	pom, err := os.ReadFile("testdata/java/pom.xml")
	require.NoError(t, err)
	libraries, err := testenv.MavenClasspath(pom)
	require.NoError(t, err)
	source, err := os.ReadFile("testdata/java/Sender.java")
	require.NoError(t, err)
	jar, err := testenv.CompileJava(libraries, map[string][]byte{"qiao/Sender.java": source}, "testdata/java")
	require.NoError(t, err)
	return jar + ":" + libraries
}

// A Java process sends a message and then dies. A Go process of the same service must carry out the decision for that
// message.
func TestBesideJavaSeata(t *testing.T) {
	if !testenv.InNamespace() {
		if !*neighbours {
			testenv.LeftTo(t, "make neighbours")
		}
		testenv.RunInNamespace(t, testenv.RocketMQEnvironment(t), senderVariable+"="+senderClasspath(t),
			testenv.QiaoVariable+"="+testenv.QiaoProgram(t))
		return
	}
	rlog.SetLogLevel("error")
	testenv.RocketMQ(t)
	coordinator := testenv.Qiao(t).Address()
	newService(t, coordinator)
	got := consume(t)
	assert.Equal(t, "outside", string(next(t, got).Body))
	// The client that decides the transactions sends no messages, and has no producer.
	boss, err := qiao.Open(t.Context(), qiao.Config{Addresses: []string{coordinator}, ApplicationID: "boss"})
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		assert.NoError(t, boss.Close(ctx))
	})
	require.NoError(t, boss.TM().Run(t.Context(), tm.Options{Name: "message", Timeout: 2 * waitTimeout}, func(ctx context.Context) error {
		kill := testenv.StartJava(t, os.Getenv(senderVariable), "ready for the test", []string{"-Dservice.default.grouplist=" + coordinator},
			"qiao.Sender", nameServer, xid.FromContext(ctx), "from Java")
		kill()
		return nil
	}))
	assert.Equal(t, "from Java", string(next(t, got).Body))
}
