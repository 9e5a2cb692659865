package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/storage"
)

// GroupStore stores which cluster serves each transaction group. Each such mapping
// is a note, a small key-value record that the store keeps in addition to the
// transactions.
type GroupStore interface {
	PutNote(ctx context.Context, n storage.Note) error
	Notes(ctx context.Context, kind string) ([]storage.Note, error)
}

// Groups gives access to the mapping of transaction groups to clusters. A transaction group (Seata's "vGroup") is the
// logical name under which a client looks up its coordinators. Seata's naming server assigns groups to clusters through
// the endpoints below /vgroup/v1.
type Groups struct {
	// Store holds the mapping. If it is nil, the endpoints respond with 501 Not Implemented.
	Store GroupStore
	// Namespace and Cluster name the cluster to which this server belongs.
	Namespace, Cluster string
}

// Served returns the names of the groups that are mapped to this server's cluster.
func (g Groups) Served(ctx context.Context) (names []string, err error) {
	if g.Store == nil {
		return nil, nil
	}
	notes, err := g.Store.Notes(ctx, storage.NoteGroup)
	for _, n := range notes {
		group, parseErr := storage.ParseGroup(n)
		err = errors.Join(err, parseErr)
		if group.Namespace == g.Namespace && group.Cluster == g.Cluster {
			names = append(names, group.Name)
		}
	}
	return names, err
}

// groupResult is the JSON form of Seata's org.apache.seata.common.result.Result. Data is added in the response of
// listGroups.
type groupResult struct {
	Code    string         `json:"code"`
	Message string         `json:"message"`
	Success bool           `json:"success"`
	Data    []groupMapping `json:"data,omitempty"`
}

// groupMapping is a row of Seata's vgroup_table.
type groupMapping struct {
	Group     string `json:"vGroup"`
	Namespace string `json:"namespace"`
	Cluster   string `json:"cluster"`
}

// maxGroupName is the maximum length of a group's name, which is the column width in Seata's table.
const maxGroupName = 255

var errNoGroups = errors.New("this server's store keeps no transaction groups")

// addGroup maps a transaction group to this cluster, like Seata's VGroupMappingController.addVGroup. Seata's naming
// server calls it when an operator moves a group here. It is idempotent. The parameter "unit", which names this server,
// is required but not stored, as in Seata's table.
func (s *Server) addGroup(w http.ResponseWriter, r *http.Request) {
	if !r.URL.Query().Has("unit") {
		writeGroupResult(w, http.StatusBadRequest, nil, errors.New("unit is missing"))
		return
	}
	s.putGroup(w, r, "add", storage.Group.Note)
}

// removeGroup removes a group's mapping, like Seata's VGroupMappingController.removeVGroup. Removing an unknown group
// succeeds.
func (s *Server) removeGroup(w http.ResponseWriter, r *http.Request) {
	s.putGroup(w, r, "remove", storage.Group.Gone)
}

// putGroup implements addGroup and removeGroup. makeNote builds the note to store, and verb names the operation in
// messages.
func (s *Server) putGroup(w http.ResponseWriter, r *http.Request, verb string, makeNote func(storage.Group) storage.Note) {
	name := r.URL.Query().Get("vGroup")
	if err := checkGroupName(name); err != nil {
		writeGroupResult(w, http.StatusBadRequest, nil, err)
		return
	}
	if s.cfg.Groups.Store == nil {
		writeGroupResult(w, http.StatusNotImplemented, nil, errNoGroups)
		return
	}
	g := storage.Group{Name: name, Namespace: s.cfg.Groups.Namespace, Cluster: s.cfg.Groups.Cluster}
	if err := s.cfg.Groups.Store.PutNote(r.Context(), makeNote(g)); err != nil {
		writeGroupResult(w, http.StatusInternalServerError, nil, fmt.Errorf("%s vGroup failed! %w", verb, err))
		return
	}
	s.cfg.Logger.Info("transaction group: "+verb, "group", g.Name, "namespace", g.Namespace, "cluster", g.Cluster,
		"unit", r.URL.Query().Get("unit"), "from", r.RemoteAddr)
	writeGroupResult(w, http.StatusOK, nil, nil)
}

// listGroups responds with all groups in the store, including those of other clusters. Seata has no such endpoint: it
// reports its groups only to its naming server.
func (s *Server) listGroups(w http.ResponseWriter, r *http.Request) {
	if s.cfg.Groups.Store == nil {
		writeGroupResult(w, http.StatusNotImplemented, nil, errNoGroups)
		return
	}
	notes, err := s.cfg.Groups.Store.Notes(r.Context(), storage.NoteGroup)
	list := []groupMapping{}
	for _, n := range notes {
		g, parseErr := storage.ParseGroup(n)
		err = errors.Join(err, parseErr)
		list = append(list, groupMapping{Group: g.Name, Namespace: g.Namespace, Cluster: g.Cluster})
	}
	if err != nil {
		writeGroupResult(w, http.StatusInternalServerError, nil, err)
		return
	}
	writeGroupResult(w, http.StatusOK, list, nil)
}

func checkGroupName(name string) error {
	switch {
	case name == "":
		return errors.New("vGroup is missing")
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return errors.New("vGroup has characters that a name cannot have")
	case utf8.RuneCountInString(name) > maxGroupName:
		return fmt.Errorf("vGroup has more than %d characters", maxGroupName)
	}
	return nil
}

// writeGroupResult writes the response of a group endpoint in Seata's format. err is nil for a success.
func writeGroupResult(w http.ResponseWriter, code int, list []groupMapping, err error) {
	result := groupResult{Code: fmt.Sprint(code), Message: "success", Success: err == nil, Data: list}
	if err != nil {
		result.Message = err.Error()
	}
	writeJSON(w, code, result)
}
