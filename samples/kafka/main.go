// Command kafka shows how to use the outbox and the inbox with Kafka. It places eight orders, of which two are rolled
// back. The outbox sends the messages of the six committed orders through Kafka, and a consumer applies each message
// once.
//
// The code to copy into your own program is in kafka.go.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/outbox"
)

type options struct {
	coordinator, broker string
	sendTwice           bool
}

func main() {
	var o options
	flag.StringVar(&o.coordinator, "coordinator", "127.0.0.1:8091", "`address` of a qiao server")
	flag.StringVar(&o.broker, "broker", "127.0.0.1:9092", "`address` of a Kafka broker that creates topics on demand")
	flag.BoolVar(&o.sendTwice, "twice", false, "send every message twice, as a relay may after a crash")
	asJSON := flag.Bool("json", false, "print the result as JSON")
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "Sends the messages of orders through Kafka.\n\nExample: go run . --broker 127.0.0.1:9092 --twice\n\nFlags:")
		flag.PrintDefaults()
	}
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	letters, err := run(ctx, o)
	if err != nil {
		printLetters(letters) // the letters that were written before the error
		log.Fatal(err)
	}
	if !*asJSON {
		printLetters(letters)
		return
	}
	if err := json.NewEncoder(os.Stdout).Encode(letters); err != nil {
		log.Fatal(err)
	}
}

func printLetters(letters map[string][]string) {
	for _, order := range slices.Sorted(maps.Keys(letters)) {
		fmt.Println("order", order, letters[order])
	}
}

// run places the orders and consumes their messages. It returns the letters that the consumer has written, by order ID.
func run(ctx context.Context, opts options) (map[string][]string, error) {
	topic := "qiao-sample-" + rand.Text()
	kafka, err := kgo.NewClient(kgo.SeedBrokers(opts.broker), kgo.AllowAutoTopicCreation(),
		kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	if err != nil {
		return nil, err
	}
	defer kafka.Close()
	if err := kafka.Ping(ctx); err != nil {
		return nil, fmt.Errorf("%w: start Kafka, or name it with --broker", err)
	}

	dir, err := os.MkdirTemp("", "qiao-kafka-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	q, err := qiao.Connect(ctx, "orders", opts.coordinator)
	if err != nil {
		return nil, err
	}
	defer q.Close(context.WithoutCancel(ctx)) // also stops the relay, and closes the databases

	send := sender(kafka)
	shop, err := openOrders(ctx, q, dir, topic, func(ctx context.Context, messages []outbox.Message) error {
		if opts.sendTwice {
			messages = slices.Repeat(messages, 2)
		}
		return send(ctx, messages)
	})
	if err != nil {
		return nil, err
	}

	placed := 0
	for id := 1; id <= 8; id++ {
		err := shop.place(ctx, id)
		if errors.Is(err, errDeclined) {
			continue
		}
		if err != nil {
			return nil, err
		}
		placed++
	}
	log.Printf("%d orders are placed; waiting for their messages in the topic %s", placed, topic)
	return writeLetters(ctx, q, kafka, dir, 2*placed) // each order has a receipt and a reminder
}
