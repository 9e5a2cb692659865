// Package service is the shop in Go: an order changes the databases of four
// services, and either all of them or none.
//
// The service order begins the global transaction; stock, account and points take part in it. Each has its own
// database and works in every mode. Read order.go first, then stock.go.
package service
