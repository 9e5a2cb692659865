// Bench compares the latency of a Dubbo call through RocketMQ with that of a round trip of two plain messages. It needs
// a broker that creates topics on demand.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	"slices"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"

	"github.com/qiao-tx/qiao/client"
	_ "github.com/qiao-tx/qiao/client/dubbomq"
	"github.com/qiao-tx/qiao/client/dubbomq/internal/direct"
	"github.com/qiao-tx/qiao/tm"
)

// Echo is the Dubbo service that the benchmark calls.
type Echo struct{}

// Say returns its argument.
func (*Echo) Say(_ context.Context, text string) (string, error) { return text, nil }

func main() {
	address := flag.String("nameserver", "", "the name server, as in: bench -nameserver 127.0.0.1:9876")
	coordinator := flag.String("coordinator", "", "make each call in a global transaction of this coordinator or relay")
	tokenFile := flag.String("token-file", "", "the token of the application bench, if the coordinator needs one")
	calls := flag.Int("calls", 2000, "round trips of each kind")
	asJSON := flag.Bool("json", false, "print JSON")
	flag.Parse()
	if *address == "" || *calls < 1 {
		log.Fatal("give -nameserver, and at least one call; see -help")
	}

	direct.Prepare()
	runTrip := tripRunner(*coordinator, *tokenFile)
	trips := []roundTrip{dubboRoundTrip(*address), messageRoundTrip([]string{*address})}
	log.Printf("measuring %d round trips of each kind", *calls)
	var latenciesMs [2][]float64
	for range *calls {
		for i, trip := range trips { // Alternate the kinds, so that both run under the same load.
			fatalOnError(runTrip(func(ctx context.Context) error {
				start := time.Now()
				err := trip(ctx)
				latenciesMs[i] = append(latenciesMs[i], time.Since(start).Seconds()*1000)
				return err
			}))
		}
	}

	slices.Sort(latenciesMs[0])
	slices.Sort(latenciesMs[1])
	format := "medians: call %.2f ms, two messages %.2f ms, ratio %.2f\n"
	if *asJSON {
		format = `{"callMs":%.2f,"messagesMs":%.2f,"ratio":%.2f}` + "\n"
	}
	callMedian := latenciesMs[0][*calls/2]
	messagesMedian := latenciesMs[1][*calls/2]
	fmt.Printf(format, callMedian, messagesMedian, callMedian/messagesMedian)
}

// roundTrip makes one round trip.
type roundTrip = func(context.Context) error

// tripRunner returns a function that runs a trip, in a global transaction if there is a coordinator.
func tripRunner(coordinator, tokenFile string) func(roundTrip) error {
	ctx := context.Background()
	if coordinator == "" {
		return func(f roundTrip) error { return f(ctx) }
	}
	cfg := client.Config{Addresses: []string{coordinator}, ApplicationID: "bench"}
	if tokenFile != "" {
		cfg.Token = client.TokenFile(tokenFile)
	}
	c, err := client.Open(ctx, cfg)
	fatalOnError(err)
	return func(f roundTrip) error { return c.TM().Run(ctx, tm.Options{Name: "bench"}, f) }
}

func fatalOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// dubboRoundTrip starts an Echo provider, and returns a trip that calls it through Dubbo.
func dubboRoundTrip(nameServer string) roundTrip {
	fatalOnError(direct.Serve(nameServer, "bench.Echo", &Echo{}))
	conn, err := direct.Dial(nameServer, "bench.Echo")
	fatalOnError(err)
	return func(ctx context.Context) error { return conn.CallUnary(ctx, []any{"hello"}, new(string), "Say") }
}

// messageRoundTrip returns a trip that sends a plain RocketMQ message, and waits for a second message in response.
func messageRoundTrip(servers []string) roundTrip {
	p, err := rocketmq.NewProducer(producer.WithNameServer(servers))
	fatalOnError(err)
	fatalOnError(p.Start())
	runTag := rand.Text()
	send := func(topic, tag string) {
		_, err := p.SendSync(context.Background(), primitive.NewMessage(topic, []byte("hello")).WithTag(tag))
		fatalOnError(err)
	}
	pongs := make(chan struct{}, 1)
	handlersByTopic := map[string]func(){
		"bench-ping": func() { send("bench-pong", runTag) },
		"bench-pong": func() { pongs <- struct{}{} },
	}
	for topic, handle := range handlersByTopic {
		send(topic, "create") // The first message makes the broker create the topic.
		subscribe(servers, topic, runTag, handle)
	}
	return func(context.Context) error {
		send("bench-ping", runTag)
		select {
		case <-pongs:
			return nil
		case <-time.After(time.Minute):
			return errors.New("a plain message got no answer")
		}
	}
}

// subscribe calls handle for each message with the given topic and tag. It retries the subscription until the new
// topic's route has reached the name server.
func subscribe(servers []string, topic, tag string, handle func()) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		c, err := rocketmq.NewPushConsumer(consumer.WithNameServer(servers), consumer.WithGroupName(topic),
			consumer.WithInstance(rand.Text()), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
		fatalOnError(err)
		fatalOnError(c.Subscribe(topic, consumer.MessageSelector{Type: consumer.TAG, Expression: tag},
			func(context.Context, ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
				handle()
				return consumer.ConsumeSuccess, nil
			}))
		err = c.Start()
		if err == nil {
			return
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			fatalOnError(err)
		}
	}
}
