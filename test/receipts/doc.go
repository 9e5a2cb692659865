// Package receipts tests that real servers, on every store, compare the receipt in a commit request with the
// transaction's branches. A receipt lists the work that the initiator of the transaction knows of; see tm/DESIGN.md.
package receipts
