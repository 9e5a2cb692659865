package api

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/server/operator"
)

// members lists the nodes of the cluster.
func (s *Server) members(ctx context.Context, _ *request) (any, error) {
	if s.cfg.Cluster == nil {
		return operator.Page[operator.Member]{Items: []operator.Member{}}, nil
	}
	all, err := s.cfg.Cluster.Members(ctx)
	return operator.Page[operator.Member]{Items: all}, err
}

// changeMember adds a node to the cluster, removes a node, or transfers leadership. Any node can accept the request,
// because it is stored as a note in the store, which the leader then acts on.
func (s *Server) changeMember(ctx context.Context, q *request) (any, error) {
	if s.cfg.Cluster == nil {
		return nil, failed(operator.CodeRefused, "start it with cluster.nodes: docs/cluster.md says how one server becomes three", "this server is no node of a cluster")
	}
	name := q.request.PathValue("name")
	a := *q.body.(*operator.MemberAction)
	all, err := s.membersNow(ctx)
	if err != nil {
		return nil, err
	}
	if err := refusal(all, name, &a); err != nil {
		return nil, err
	}
	if q.who.Name != "" {
		a.Who = q.who.Name
	}
	return done(s.cfg.Cluster.Change(ctx, name, a, q.from))
}

// membersNow returns the current members of the cluster. A follower fetches them from the leader.
func (s *Server) membersNow(ctx context.Context) ([]operator.Member, error) {
	if !s.follows() {
		return s.cfg.Cluster.Members(ctx)
	}
	leader := s.cfg.Cluster.Leader()
	if leader == "" || leader == s.cfg.Address {
		return nil, failed(operator.CodeUnavailable, "start nodes until more than half of them are up", "the cluster has no leader now, without which nothing can be changed")
	}
	page, err := s.colleagues.client(leader).Members(ctx)
	return page.Items, err
}

const longestName = 64

// checkMemberAction returns an error if action a cannot be applied to the named node.
func refusal(all []operator.Member, name string, a *operator.MemberAction) error {
	i := slices.IndexFunc(all, func(m operator.Member) bool { return m.Name == name })
	if a.Kind == operator.AddNode {
		return refuseNew(all, i, name, a.Address)
	}
	if i < 0 {
		var names []string
		for _, m := range all {
			names = append(names, m.Name)
		}
		return notFound("there are "+strings.Join(names, ", "), fmt.Sprintf("no node of the cluster is called %.80q", name))
	}
	m := &all[i]
	switch a.Kind {
	case operator.RemoveNode:
		return refuseToRemove(all, m)
	case operator.PassLead:
		return refuseToLead(m)
	}
	return bad("give add-node, remove-node or pass-lead", fmt.Sprintf("there is no action %.80q here", string(a.Kind)))
}

// checkAddNode returns an error if a node cannot be added. sameName is the index of the member with the same name, or
// negative if there is none.
func refuseNew(all []operator.Member, known int, name, address string) error {
	strange := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '.' && r != '-' && r != '_'
	}
	if name == "" || len(name) > longestName || strings.ContainsFunc(name, strange) {
		return bad(fmt.Sprintf("give 1 to %d letters, digits, dots, hyphens or underscores", longestName), fmt.Sprintf("%.80q cannot be the name of a node", name))
	}
	host, port, splitErr := net.SplitHostPort(address)
	portNumber, portErr := strconv.Atoi(port)
	validPort := portErr == nil && portNumber >= 1 && portNumber <= 65535
	if splitErr != nil || host == "" || !validPort {
		return bad("give host:port, as the other nodes reach the new one", fmt.Sprintf("%.80q is no address of a node", address))
	}

	for i, m := range all {
		if m.Address == address && i != known {
			return failed(operator.CodeConflict, "give the new node an address of its own", "node "+m.Name+" has the address "+address)
		}
	}
	switch {
	case known < 0 || all[known].Role == operator.Leaving:
		return nil
	case all[known].Address == address:
		return failed(operator.CodeConflict, "qiao cluster status tells how far it is", "node "+name+" is a member of the cluster already")
	case all[known].Answers:
		return failed(operator.CodeConflict, "choose another name; to move that node, start its server with the new address, and the others find it",
			"node "+name+" is a member of the cluster already, at "+all[known].Address)
	}
	return nil // an unreachable member has moved to a new address
}

// refuseToRemove returns an error if m cannot be removed, in particular if the remaining voters would lack a reachable
// majority.
func refuseToRemove(all []operator.Member, m *operator.Member) error {
	votes := 0
	answer := 0
	rest := 0
	var silent []string
	for i := range all {
		other := &all[i]
		if other.Name == m.Name || other.Role == operator.Leaving {
			continue
		}
		rest++
		if !other.Votes() {
			continue
		}
		votes++
		if other.Answers {
			answer++
		} else {
			silent = append(silent, other.Name)
		}
	}

	switch {
	case m.Role == operator.Leaving:
		return failed(operator.CodeConflict, "stop its server", "node "+m.Name+" was removed already")
	case rest == 0:
		return failed(operator.CodeRefused, "add another one first, or stop the server", "node "+m.Name+" is the last one of the cluster")
	case votes == 0:
		return failed(operator.CodeRefused, "wait until another one has the whole log: qiao cluster status", "node "+m.Name+" is the only one that has a vote")
	case 2*answer <= votes:
		return failed(operator.CodeRefused, "start them, or remove them first: "+strings.Join(silent, ", "),
			fmt.Sprintf("without node %s the cluster would lose its majority: %d of the %d others that vote do not answer", m.Name, len(silent), votes))
	}
	return nil
}

// refuseToLead returns an error if leadership cannot be transferred to m.
func refuseToLead(m *operator.Member) error {
	switch {
	case m.Role == operator.Leader:
		return failed(operator.CodeConflict, "name another one", "node "+m.Name+" leads already")
	case !m.Answers:
		return failed(operator.CodeRefused, "start its server, or name another one", "node "+m.Name+" does not answer at "+m.Address)
	case m.Role == operator.Leaving:
		return failed(operator.CodeRefused, "name another one", "node "+m.Name+" was removed")
	case !m.Votes():
		return failed(operator.CodeRefused, "wait until it has its vote: qiao cluster status", fmt.Sprintf("node %s still gets the log, %d entries more", m.Name, m.Behind))
	}
	return nil
}
