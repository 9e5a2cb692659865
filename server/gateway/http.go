package gateway

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/qiao-tx/qiao/internal/build"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
)

// endpoint is an HTTP route, with the role that a caller needs once the server has accounts.
type endpoint struct {
	pattern string
	role    operator.Role
	handler http.Handler
}

// Pseudo-roles for endpoints that need no account.
const (
	// roleMonitoring allows every caller, unless the path is listed in Config.Protected. Then the role Read is
	// required.
	roleMonitoring operator.Role = "monitored"
	// roleOpen means that the gateway checks nothing. Either the endpoint is public, or its handler does its own
	// authorization.
	roleOpen operator.Role = "open"
)

// endpoints lists the server's HTTP routes. /cluster is open because the nodes request it from each other. The console
// is open because its pages contain no data.
func (s *Server) endpoints() []endpoint {
	all := []endpoint{
		{"GET /live", roleOpen, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, http.StatusOK, "ok") })},
		{"GET /health", roleMonitoring, http.HandlerFunc(s.health)},
		{"GET /ready", roleMonitoring, http.HandlerFunc(s.ready)},
		{"GET /version", roleMonitoring, http.HandlerFunc(s.version)},
		{"GET /metrics", roleMonitoring, promhttp.HandlerFor(s.newMetrics(), promhttp.HandlerOpts{})},
		{"GET /vgroup/v1/addVGroup", operator.Operate, http.HandlerFunc(s.addGroup)},
		{"GET /vgroup/v1/removeVGroup", operator.Operate, http.HandlerFunc(s.removeGroup)},
		{"GET /vgroup/v1/vGroups", operator.Read, http.HandlerFunc(s.listGroups)},
	}
	if standing := s.cfg.Standing; standing != nil {
		serveStanding := func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, http.StatusOK, standing()) }
		all = append(all, endpoint{"GET /cluster", roleOpen, http.HandlerFunc(serveStanding)})
	}
	if s.cfg.API != nil {
		all = append(all, endpoint{"/api/", roleOpen, s.cfg.API})
	}
	if pages := s.cfg.Console; pages != nil {
		all = append(all, endpoint{"GET /{$}", roleOpen, pages}, endpoint{"GET /console", roleOpen, pages}, endpoint{"GET /console/", roleOpen, pages})
	}
	return append(all, s.registryEndpoints()...)
}

// withRoleCheck returns the handler of e, wrapped in a check of the caller's role if e requires one.
func (s *Server) withRoleCheck(e endpoint) http.Handler {
	needs := e.role
	_, path, _ := strings.Cut(e.pattern, " ")
	if needs == roleMonitoring && slices.Contains(s.cfg.Protected, path) {
		needs = operator.Read
	}
	if needs == roleMonitoring || needs == roleOpen || s.cfg.Admit == nil {
		return e.handler
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.cfg.Admit(w, r, needs) {
			e.handler.ServeHTTP(w, r)
		}
	})
}

func (s *Server) newHTTPServer() *http.Server {
	mux := http.NewServeMux()
	for _, e := range s.endpoints() {
		mux.Handle(e.pattern, s.withRoleCheck(e))
	}
	return &http.Server{
		Handler:           s.withTLSPolicy(mux),
		ConnContext:       s.connContext,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      30 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    16 << 10,
		ErrorLog:          slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
	}
}

// health serves /health. Like Seata's server, it responds with the JSON string "ok" or "not_ok".
func (s *Server) health(w http.ResponseWriter, _ *http.Request) {
	answer := "ok"
	code := http.StatusOK
	if err := s.cfg.Health(); err != nil {
		answer = "not_ok"
		code = http.StatusServiceUnavailable
	}
	writeJSON(w, code, answer)
}

// ready serves /ready. It responds with "ok", or with status 503 and the reason why the server is not ready.
func (s *Server) ready(w http.ResponseWriter, _ *http.Request) {
	if err := s.cfg.Ready(); err != nil {
		writeJSON(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	writeJSON(w, http.StatusOK, "ok")
}

func (s *Server) version(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, struct {
		build.Info
		Seata string `json:"seata"`
	}{s.cfg.Build, protocol.SeataVersion})
}

func writeJSON(w http.ResponseWriter, code int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	// An error means that the client has disconnected, so it cannot be reported.
	_, _ = w.Write(b)
}
