// Package rocketmq sends messages of RocketMQ that belong to a global transaction.
//
// Call [NewProducer] once for each producer group. [Producer.Send] makes a message a branch: the broker stores it
// at once, delivers it if the transaction commits, and drops it if it rolls back. Consumers call [Context] for each
// message, and must tolerate duplicates.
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
// # How a message ends
//
// The broker keeps a half message, which no consumer sees, until it is told what becomes of
// it. The branch has what is needed to tell it, as Java Seata's TCCRocketMQ writes it, and
// the coordinator keeps the branch until the broker has acknowledged the decision. So the
// decision outlives the sender and any pause of broker or coordinator. It is carried out here for
// messages of Java processes, too; docs/rocketmq.md says why Java is to be kept from the reverse.
//
// A broker that has heard nothing for a while writes the half message anew and asks any producer of the group about
// the copy, every 30 seconds and 15 times by default. The decision about the original does not end the copy. A broker
// also asks if it has lost a commit: it acknowledges one before its disk or a replica has it. The two check-backs
// look the same, so CheckLocalTransaction answers "commit" once the transaction has decided to commit, at the price
// of a duplicate, and "drop" only after a decision to roll back. Otherwise it says that it does not know. Such a copy
// is dropped after the last check-back, and the original can still be committed after that.
package rocketmq
