package main

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/server/servertest"
)

var neighbours = flag.Bool("neighbours", false, "run on a real Kafka, which Maven fetches")

const (
	classpathVariable = "QIAO_TEST_KAFKA"
	broker            = "127.0.0.1:9092" // a fixed port is safe, because the test has its own network namespace
	brokerConfig      = `process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://` + broker + `,CONTROLLER://127.0.0.1:9093
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:9093
num.partitions=3
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
group.initial.rebalance.delay.ms=0
log.cleaner.dedupe.buffer.size=2000000
log.dirs=`
)

func startKafka(t *testing.T) *kgo.Client {
	config, classpath := filepath.Join(t.TempDir(), "server.properties"), os.Getenv(classpathVariable)
	require.NoError(t, os.WriteFile(config, []byte(brokerConfig+t.TempDir()), 0o600))
	out, err := testenv.Java(classpath, "kafka.tools.StorageTool", "format", "-t", "cWlhby1zYW1wbGUtMDAwMQ", "-c", config).CombinedOutput()
	require.NoError(t, err, "%s", out)
	server := testenv.Java(classpath, "kafka.Kafka", config)
	server.Stderr = t.Output()
	require.NoError(t, server.Start())
	t.Cleanup(func() {
		require.NoError(t, server.Process.Kill())
		_ = server.Wait() // the error only says that the process was killed
	})
	kafka, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.AllowAutoTopicCreation())
	require.NoError(t, err)
	t.Cleanup(kafka.Close)
	require.Eventually(t, func() bool { return kafka.Ping(t.Context()) == nil }, testenv.StartTimeout, 100*time.Millisecond)
	return kafka
}

func TestOnKafka(t *testing.T) {
	if !testenv.InNamespace() {
		if !*neighbours {
			testenv.LeftTo(t, "make neighbours")
		}
		testenv.NeedJava(t)
		pom, err := os.ReadFile("testdata/pom.xml")
		require.NoError(t, err)
		classpath, err := testenv.MavenClasspath(pom)
		require.NoError(t, err)
		testenv.RunInNamespace(t, classpathVariable+"="+classpath)
		return
	}
	kafka := startKafka(t)
	coordinator := servertest.Start(t)
	letters, err := run(t.Context(), options{coordinator: coordinator, broker: broker, sendTwice: true})
	require.NoError(t, err)
	both := []string{"receipt", "reminder"}
	require.Equal(t, map[string][]string{"1": both, "2": both, "3": both, "5": both, "6": both, "7": both}, letters)

	require.ErrorIs(t, sender(kafka)(t.Context(), []outbox.Message{{Topic: "large", Body: make([]byte, 2<<20)}}), outbox.ErrRefused)

	foreign, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.AllowAutoTopicCreation(), kgo.DefaultProduceTopic("foreign"),
		kgo.ConsumerGroup("foreign"), kgo.ConsumeTopics("foreign"), kgo.DisableAutoCommit())
	require.NoError(t, err)
	defer foreign.Close()
	require.NoError(t, foreign.ProduceSync(t.Context(), kgo.KeyStringRecord("9", "receipt"), kgo.KeyStringRecord("9", "reminder")).FirstErr())
	q, err := qiao.Connect(t.Context(), "letters", coordinator)
	require.NoError(t, err)
	defer func() { require.NoError(t, q.Close(context.Background())) }()
	letters, err = writeLetters(t.Context(), q, foreign, t.TempDir(), 2)
	require.NoError(t, err)
	require.Equal(t, map[string][]string{"9": both}, letters, "records without a message-id")
}
