// Package history checks the isolation of global transactions in AT mode, using only the observations of their clients.
//
// [Check] takes a [History]: the recorded steps of all transactions, and the final contents of the databases. It infers
// the order in which the transactions took effect, and reports every anomaly that their isolation level forbids. The
// package's tests record such histories while processes and databases are killed (make history).
//
// The method is that of Elle (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental
// Observations", VLDB 2020). Transactions append unique numbers to lists, so each value that is read shows all the
// changes that led to it, in order.
package history
