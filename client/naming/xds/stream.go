package xds

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpoint "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rpc "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// endpointsTypeURL is the type URL of the xDS resource that lists a cluster's endpoints (EDS).
const endpointsTypeURL = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"

// firstResponseTimeout is how long to wait for the first response before assuming that the cluster does not exist. A control
// plane need not respond to a request for a name that it does not know.
const firstResponseTimeout = 3 * time.Second

// stream opens one stream to server, and applies the endpoint updates until the stream fails. It reports whether it
// received at least one valid response.
func (r *Registry) stream(ctx context.Context, server controlPlane) (answered bool, err error) {
	conn, release, err := server.dial(r.keepaliveParams)
	if err != nil {
		return false, err
	}
	defer release()
	defer conn.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := discovery.NewAggregatedDiscoveryServiceClient(conn).StreamAggregatedResources(ctx)
	if err != nil {
		return false, unwrapStatus(err)
	}
	request := &discovery.DiscoveryRequest{Node: r.node, TypeUrl: endpointsTypeURL, ResourceNames: []string{r.cluster}}
	responseTimer := time.AfterFunc(firstResponseTimeout, r.onResponseTimeout)
	defer responseTimer.Stop()

	for {
		if err := s.Send(request); err != nil && !errors.Is(err, io.EOF) {
			// io.EOF is ignored here, because the Recv below then returns the actual error.
			return answered, unwrapStatus(err)
		}
		response, err := s.Recv()
		if err != nil {
			return answered, unwrapStatus(err)
		}

		// The next request acknowledges or rejects this response, and waits for another.
		request = &discovery.DiscoveryRequest{
			TypeUrl: endpointsTypeURL, ResourceNames: request.ResourceNames, VersionInfo: request.VersionInfo, ResponseNonce: response.Nonce,
		}
		addresses, hasCluster, err := r.readEndpoints(response)
		if err != nil {
			request.ErrorDetail = &rpc.Status{Code: int32(codes.InvalidArgument), Message: err.Error()}
			continue
		}
		request.VersionInfo = response.VersionInfo
		// A response that does not name the cluster is about other clusters, and is ignored. But if it is the first
		// response, it means that the cluster has no endpoints.
		if hasCluster || !answered {
			responseTimer.Stop()
			r.update(snapshot{settled: true, addresses: addresses})
		}
		answered = true
	}
}

// unwrapStatus strips gRPC's prefix from an error, and adds a remedy.
func unwrapStatus(err error) error {
	s, ok := status.FromError(err)
	switch {
	case !ok:
		return err
	case s.Code() == codes.Unauthenticated:
		return fmt.Errorf("%s: give it a token, by call_creds in the bootstrap file", s.Message())
	default:
		return errors.New(s.Message())
	}
}

// readEndpoints extracts the addresses of the cluster's usable endpoints, whose health status is healthy or unknown.
// hasCluster is false if the response does not contain the cluster.
func (r *Registry) readEndpoints(response *discovery.DiscoveryResponse) (addresses []string, hasCluster bool, err error) {
	for _, resource := range response.Resources {
		if resource.TypeUrl != endpointsTypeURL {
			return nil, false, fmt.Errorf("a resource of type %q instead of %s", resource.TypeUrl, endpointsTypeURL)
		}
		var cluster endpoint.ClusterLoadAssignment
		if err := proto.Unmarshal(resource.Value, &cluster); err != nil {
			return nil, false, fmt.Errorf("a damaged resource: %w", err)
		}
		if cluster.ClusterName != r.cluster {
			continue
		}
		var entries []string
		for _, locality := range cluster.Endpoints { // Ignore priorities, because a transaction may begin at any node.
			for _, e := range locality.LbEndpoints {
				if e.HealthStatus == core.HealthStatus_UNKNOWN || e.HealthStatus == core.HealthStatus_HEALTHY {
					entries = append(entries, formatAddress(e.GetEndpoint().GetAddress()))
				}
			}
		}
		return r.entries.Addresses(entries), true, nil
	}
	return nil, false, nil
}

// formatAddress formats an endpoint's address as host:port. For any other kind of address it returns a text that naming.Entries
// rejects with a warning.
func formatAddress(a *core.Address) string {
	if s := a.GetSocketAddress(); s != nil {
		return net.JoinHostPort(s.Address, strconv.FormatUint(uint64(s.GetPortValue()), 10))
	}
	return a.String()
}
