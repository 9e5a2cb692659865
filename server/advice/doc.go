// Package advice tells operators what they can do with a transaction. It turns the facts of server/txn and
// server/coordinator into sentences, shell commands and SQL, for the API, the console and the log.
package advice
