// Package receipts tests that real servers compare a commit's receipt with its branches, on every store.
package receipts
