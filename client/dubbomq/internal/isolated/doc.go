// Package isolated contains the test that "make isolated" runs. It tests transactions across two networks that share
// only a RocketMQ broker.
package isolated
