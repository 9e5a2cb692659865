// Package history proves what global transactions under AT see of each other, from what
// their clients saw.
//
// Job: infer from a history of transactions, and from what they left in the databases, in
// which order they took effect, and report every anomaly that their isolation level rules out.
// Its tests record such histories while processes and databases are killed (make history).
// Owner: tests only; no program imports it.
// It must not know: how locks, images or rollbacks work.
//
// The method is that of Elle (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from
// Experimental Observations", VLDB 2020): transactions append unique numbers to lists, so that
// each value read shows all changes that led to it, and in which order.
package history
