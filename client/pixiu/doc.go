// Package pixiu is a filter for Apache Dubbo-go-Pixiu, a gateway from HTTP to Dubbo, Triple and HTTP services. For each
// [Route], the filter can run requests in a new global transaction, which commits or rolls back according to the
// service's response. It can also forward the transaction that a request brings.
//
// Call [Register] before Pixiu starts, as gateway/main.go does. Then add the HTTP filter, with its [Config], to Pixiu's
// configuration:
//
//	http_filters:
//	  - name: dgp.filter.http.qiao
//	    config:
//	      routes:
//	        - {prefix: /order, methods: [POST], transaction: begin, timeout: 20s}
//
// This package is a separate Go module, because Pixiu has many dependencies. See docs/gateways.md.
package pixiu
