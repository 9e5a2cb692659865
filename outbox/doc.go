// Package outbox sends a message to a broker if, and only if, the transaction that wrote the message commits. You write
// the message into a table, the outbox, in the same transaction as your own rows. A relay sends it after the commit.
//
//   - [Setup] returns the outbox of a database, creates its tables, and runs the relay. The relay passes committed
//     messages to your function, which sends them to the broker.
//   - [Outbox.Put] writes messages in your transaction.
//   - [SetupInbox] returns an [Inbox], with which a consumer skips duplicates. Delivery is at least once.
//
// In this example, q comes from qiao.Connect, and db from q.OpenDB. q.Close stops the relay:
//
//	out, err := outbox.Setup(ctx, q, db, send)
//	…
//	err = out.Put(ctx, tx, outbox.Message{Topic: "orders", Key: "alice", Body: body})
//
// Messages with the same key are sent in order. A message that keeps failing is set aside, so monitor [Outbox.Backlog].
//
// Without package qiao, or for a relay in a separate process, use [CreateTables], [Open] and [StartRelay].
//
// # How it works
//
// Under AT (automatic transaction), a global transaction has undo records in the database until it is over. A commit
// deletes them. A rollback deletes them too, in the same local transaction that removes the transaction's messages and
// restores its other rows. So the relay first checks that no undo record of a message's transaction is left, and then
// that the message still exists. If both hold, the transaction has committed. The relay needs neither a coordinator nor
// global locks for this.
//
// A message is sent only after all earlier messages with its key. Two relays that run at the same time can repeat
// messages, but a consumer that skips duplicates still sees the right order. The lease in the table qiao_outbox_relay
// normally lets only one relay send.
package outbox
