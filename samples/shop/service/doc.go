// Package service implements the four services of the sample shop in Go. An order changes either all four of their
// databases or none.
//
// The order service begins the global transaction, and the stock, account and points services take part in it. Each
// service has its own database and works in every [Mode]. Read order.go first, then stock.go.
package service
