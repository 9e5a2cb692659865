package dubbomq

import (
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/dubbomq/internal/direct"
	"github.com/qiao-tx/qiao/client/internal/remoting"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var neighbours = flag.Bool("neighbours", false, "also test on a real broker, with a Java consumer")

func javaCaller(t *testing.T) string {
	testenv.NeedJava(t)
	read := func(name string) []byte { return must(os.ReadFile(filepath.Join("testdata/java", name))) }
	libraries := must(testenv.MavenClasspath(read("pom.xml")))
	sources := map[string][]byte{"qiao/Caller.java": read("Caller.java"), "qiao/Stock.java": read("Stock.java")}
	jar, err := testenv.CompileJava(libraries, sources, "testdata/java")
	require.NoError(t, err)
	return jar + ":" + libraries
}

func TestJavaCallerCompiles(t *testing.T) { javaCaller(t) }

// repeating is a broker that sends each message twice, and reports each request that has been received.
type repeating struct {
	broker
	received chan struct{}
}

func (r repeating) send(ctx context.Context, m *primitive.Message, via string) error {
	return errors.Join(r.broker.send(ctx, m, via), r.broker.send(ctx, m, via))
}

func (r repeating) receiveRequests(ctx context.Context, group string, handle handler) {
	r.broker.receiveRequests(ctx, group, func(ctx context.Context, m *primitive.MessageExt) {
		handle(ctx, m)
		r.received <- struct{}{}
	})
}

func TestRealBroker(t *testing.T) {
	if !testenv.InNamespace() {
		if !*neighbours {
			testenv.LeftTo(t, "make neighbours")
		}
		testenv.RunInNamespace(t, testenv.RocketMQEnvironment(t), "CALLER="+javaCaller(t),
			"PROXY="+must(testenv.MavenClasspath(must(os.ReadFile("testdata/proxy/pom.xml")))))
		return
	}
	testenv.RocketMQ(t, "messageIndexEnable=true", "maxHashSlotNum=1000", "maxIndexNum=10000")
	t.Run("duplicates", testRealDuplicates)
	t.Run("Java", testJavaCaller)
	t.Run("proxy", testProxy)
}

func testProxy(t *testing.T) {
	const proxy, service = "127.0.0.1:8080", "test.BehindAProxy"
	const codeCreateTopic, codeRoute = 17, 105
	admin := must(remoting.Open([]string{proxy}, "", nil))
	defer admin.Close()
	for _, topic := range []string{Topic(service), Topic(service) + replySuffix} {
		answer := must(admin.Call(t.Context(), "127.0.0.1:10911", codeCreateTopic, map[string]string{
			"topic": topic, "defaultTopic": "TBW102", "readQueueNums": "4", "writeQueueNums": "4", "perm": "6",
			"topicFilterType": "SINGLE_TAG", "order": "false", "attributes": "+message.type=NORMAL",
		}))
		require.Zero(t, answer.Code, answer.Remark)
	}
	home := t.TempDir()
	config := filepath.Join(home, "proxy.json")
	require.NoError(t, os.WriteFile(config, []byte(`{"remotingAccessAddr": "127.0.0.1"}`), 0o600))
	testenv.StartJava(t, os.Getenv("PROXY"), "startup successfully", []string{"-Duser.home=" + home},
		"org.apache.rocketmq.proxy.ProxyStartup", "-n", nameServer, "-pc", config)
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		route, err := admin.Call(t.Context(), proxy, codeRoute, map[string]string{"topic": Topic(service)})
		require.NoError(c, err)
		require.Contains(c, string(route.Body), proxy)
		require.Contains(c, route.ExtFields, "TRACE_ON", "by which a proxy is recognized")
	}, 2*time.Minute, 100*time.Millisecond)

	use(t, connect)
	require.NoError(t, direct.Serve(proxy, service, &Stock{noWork}))
	conn := must(direct.Dial(proxy, service))
	require.NoError(t, inTransaction(t, func(ctx context.Context, x string) {
		for range 20 {
			var answer string
			require.NoError(t, conn.CallUnary(ctx, []any{""}, &answer, "Take"))
			require.Equal(t, x, answer)
		}
	}))
}

func testRealDuplicates(t *testing.T) {
	received := make(chan struct{}, 1000)
	var runs atomic.Int32
	call := serveTwice(t, func(ctx context.Context, url *common.URL) (broker, error) {
		return repeating{must(connect(ctx, url)), received}, nil
	}, func(context.Context) error { runs.Add(1); return nil })
	require.NoError(t, inTransaction(t, func(ctx context.Context, x string) {
		for range 50 {
			require.Equal(t, x, must(call(ctx, "")))
			<-received
			<-received
		}
	}))
	assert.EqualValues(t, 50, runs.Load())
}

func testJavaCaller(t *testing.T) {
	use(t, connect)
	call := serve(t, "qiao.Stock", noWork)
	names := must(remoting.Open([]string{nameServer}, "", nil))
	defer names.Close()
	require.Eventually(t, func() (exists bool) {
		for masters := range names.Routes(t.Context(), Topic("qiao.Stock")) {
			exists = len(masters) > 0
		}
		return exists
	}, 2*time.Minute, 50*time.Millisecond, "a provider creates its topic, which Java cannot")
	require.NoError(t, inTransaction(t, func(ctx context.Context, x string) {
		require.Equal(t, x, must(call(ctx, "")))
		out := runJavaCaller(t, x)
		// RocketMQ's Java client waits only three seconds for a name server or a connection. A stalled machine exceeds
		// that, so retry.
		for n := 0; n < 3 && strings.Contains(out, "rocketmq.remoting.exception.Remoting"); n++ {
			out = runJavaCaller(t, x)
		}
		for _, want := range []string{"answer: hat " + x, "length: 10000", "error: sold out", "found: 1\n"} {
			require.Contains(t, out, want)
		}
	}))
}

func runJavaCaller(t *testing.T, x string) string {
	java := testenv.Java(os.Getenv("CALLER"), "-Duser.home="+t.TempDir(), "--add-opens=java.base/java.lang=ALL-UNNAMED",
		"--add-opens=java.base/java.math=ALL-UNNAMED", "qiao.Caller", nameServer, Topic("qiao.Stock"), x)
	defer time.AfterFunc(2*time.Minute, func() { _ = java.Process.Kill() }).Stop() // The program hangs if it gets no reply.
	out, _ := java.CombinedOutput()
	return string(out)
}
