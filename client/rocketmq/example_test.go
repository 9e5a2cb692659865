package rocketmq_test

import (
	"context"
	"log"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/rocketmq"
	"github.com/qiao-tx/qiao/tm"
)

// This example sends a message that consumers see if, and only if, the transaction commits.
func Example() {
	ctx := context.Background()
	c, err := client.Open(ctx, client.Config{Addresses: []string{"127.0.0.1:8091"}, ApplicationID: "order-service"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)
	producer, err := rocketmq.NewProducer(ctx, c, rocketmq.Config{NameServers: []string{"10.0.0.7:9876"}, Group: "orders"})
	if err != nil {
		log.Fatal(err)
	}
	defer producer.Close()
	err = c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		// Database changes and service calls that use ctx belong to the same transaction.
		_, err := producer.Send(ctx, primitive.NewMessage("orders", []byte(`{"item":"hat"}`)))
		return err
	})
	log.Println("order:", err)
}

// A consumer joins the transaction of a message that was sent with SendNow.
func ExampleContext() {
	handle := func(ctx context.Context, m *primitive.MessageExt) error { return nil } // Put your own handler here.
	c, err := consumer.NewPushConsumer(consumer.WithNameServer([]string{"10.0.0.7:9876"}), consumer.WithGroupName("stock"))
	if err != nil {
		log.Fatal(err)
	}
	err = c.Subscribe("orders", consumer.MessageSelector{}, func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, m := range messages {
			ctx, err := rocketmq.Context(ctx, m, carry.Policy{})
			if err != nil {
				return consumer.ConsumeRetryLater, err
			}
			if err := handle(ctx, m); err != nil {
				return consumer.ConsumeRetryLater, err
			}
		}
		return consumer.ConsumeSuccess, nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
