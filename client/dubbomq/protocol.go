// Package dubbomq is a protocol for dubbo-go that sends calls through RocketMQ. Use it for services whose networks
// share only a broker.
//
// Importing the package registers the protocol under its [Name], "rocketmq". Give the protocol the address of a
// RocketMQ name server. A consumer needs both of these options:
//
//	conn, err := cli.NewService(&stock, client.WithInterface("shop.Stock"), client.WithFilter(dubbo.ConsumerFilter),
//		client.WithProtocol("rocketmq"), client.WithURL("rocketmq://mq.internal:9876"))
//
// [Topic] returns the topic that an interface's requests use. The filters of client/dubbo carry the global transaction,
// as with any other protocol. See docs/rocketmq.md.
package dubbomq

import (
	"context"
	"fmt"
	"hash/crc32"
	"strings"
	"sync"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
)

// Name is the protocol's name in dubbo-go's settings and URLs.
const Name = "rocketmq"

// These are the names of message properties. The first three are the same as in Java's dubbo-rpc-rocketmq.
const (
	propertyDeadline = "timeout" // milliseconds since 1970
	propertyGroup    = "generic"
	propertyVersion  = "version"
	propertyReplyTag = "qiao_reply_tag"
	// propertyInDoubt marks a reply whose error comes from this protocol rather than from the handler. The request may
	// have run in spite of the error.
	propertyInDoubt = "qiao_in_doubt"
)

const (
	replySuffix = "_replies"
	replyGroup  = "qiao-replies"
)

//tidy:init dubbo-go finds protocols by name, and all of its own register when they are imported
func init() {
	p := &mqProtocol{connect: connect}
	extension.SetProtocol(Name, func() base.Protocol { return p })
	extension.RegisterGracefulShutdownCallback(Name, p.drain)
}

// Topic returns the name of the topic for an interface's requests, which is the same as in Java. The topic for replies
// has the same name with "_replies" appended.
func Topic(interfaceName string) string {
	name := "providers_" + interfaceName
	return fmt.Sprintf("%s_%d", strings.ReplaceAll(name, ".", "-"), crc32.ChecksumIEEE([]byte(name)))
}

func topicOf(url *common.URL) string { return url.GetParam("topic", Topic(url.Service())) }

// mqProtocol implements base.Protocol.
type mqProtocol struct {
	connect   func(context.Context, *common.URL) (broker, error)
	providers sync.Map // set of *provider
	invokers  sync.Map // set of *invoker
}

// drain is called when dubbo-go begins to shut down. It stops all providers from receiving, so that other processes get
// the new requests, and waits for running requests until ctx ends.
func (p *mqProtocol) drain(ctx context.Context) error {
	var draining sync.WaitGroup
	for s := range p.providers.Range {
		draining.Go(func() { s.(*provider).drain(ctx) })
	}
	draining.Wait()
	return nil
}

// Destroy stops all providers and invokers. The providers come first, because their handlers may still make calls.
func (p *mqProtocol) Destroy() {
	for s := range p.providers.Range {
		s.(*provider).UnExport()
	}
	for i := range p.invokers.Range {
		i.(*invoker).Destroy()
	}
}
