// Package history proves what global transactions under AT see of each other, from what
// their clients saw.
//
// Its job is to infer from a history of transactions, and from what they left in the databases, in which order they
// took effect, and report every anomaly that their isolation level rules out. Its tests record such histories while
// processes and databases are killed (make history).
//
// The method is that of Elle (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from
// Experimental Observations", VLDB 2020): transactions append unique numbers to lists, so that
// each value read shows all changes that led to it, and in which order.
package history
