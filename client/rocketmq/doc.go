// Package rocketmq sends RocketMQ messages as part of a global transaction. The broker stores a message at once,
// delivers it if the transaction commits, and drops it if the transaction rolls back. For other brokers, use package
// outbox.
//
// Call [NewProducer] once for each producer group, and [Producer.Send] inside a transaction. Consumers call [Context]
// for each message, and must tolerate duplicates.
//
//	producer, err := rocketmq.NewProducer(ctx, c, rocketmq.Config{
//		NameServers: []string{"10.0.0.7:9876"}, Group: "orders",
//	})
//	…
//	err = c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
//		…
//		_, err := producer.Send(ctx, primitive.NewMessage("orders", body))
//		return err
//	})
//
// # How the decision reaches the broker
//
// Send stores a half message, which no consumer sees until the broker is told to commit it. Send also registers a
// branch with the coordinator. The branch holds the data that is needed to tell the broker, in the format of Seata's
// Java class TCCRocketMQ. The coordinator keeps the branch until the broker has acknowledged the decision. So the
// decision survives a crash of the sender, and any pause of the broker or the coordinator.
//
// This package also carries out the decisions for messages of Java processes. Its own branches have another resource
// name, so that no Java process gets their decisions.
//
// # Why a message can arrive twice
//
// A broker asks a producer of the group about a message (a check-back) in two cases:
//
//   - It has had no decision for a while. It then writes a copy of the half message, and asks about the copy, by
//     default every 30 seconds and 15 times. The decision about the original does not apply to the copy.
//   - It has lost a commit. A broker acknowledges a commit before its disk or a replica has it.
//
// The two check-backs look the same. So once the transaction has decided to commit, CheckLocalTransaction answers
// "commit", at the price of a duplicate. It answers "drop" only after a decision to roll back, and "unknown" in all
// other cases. The broker drops an undecided copy after the last check-back, but the original can still be committed
// after that.
package rocketmq
