//go:build linux

package faults

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"sync"

	"github.com/qiao-tx/qiao/client"
)

// These environment variables give a child process its role and its configuration.
const (
	roleVariable   = "QIAO_FAULTS_ROLE"
	configVariable = "QIAO_FAULTS_CONFIG"

	roleTM = "tm"
	roleRM = "rm"
)

// roleConfig configures a child process. It is passed as JSON in the environment.
type roleConfig struct {
	// Name identifies the process within its bank.
	Name string
	// Listen is the process's own host:port, Coordinator the coordinator's.
	Listen, Coordinator string
	// Reports is the URL to which the process reports the armed steps that it reaches.
	Reports string
	// Driver and DSN are a resource manager's database.
	Driver, DSN string
	// Silent makes a resource manager never respond to phase-two requests for the TCC action.
	Silent bool
}

// playRole is the main function of a child process. It runs until a signal ends the process.
func playRole(ctx context.Context, role string) error {
	var cfg roleConfig
	if err := json.Unmarshal([]byte(os.Getenv(configVariable)), &cfg); err != nil {
		return fmt.Errorf("%s: %w", configVariable, err)
	}
	c, err := client.Open(ctx, client.Config{
		Addresses: []string{cfg.Coordinator}, ApplicationID: cfg.Name,
		// A coordinator that was killed may need long to start again on a busy machine.
		TMTimeout: patience, RMTimeout: patience / 3, ConnectTimeout: patience / 6,
	})
	if err != nil {
		return err
	}
	steps := &failpoints{process: cfg.Name, reports: cfg.Reports, armed: map[string]int{}}
	var routes http.Handler
	switch role {
	case roleTM:
		routes = newInitiator(c.TM(), steps)
	case roleShop:
		routes, err = newShop(ctx, c, cfg.DSN)
		if err != nil {
			return err
		}
	case roleRM:
		routes, err = newParticipant(ctx, c.RM(), cfg, steps)
		if err != nil {
			return err
		}
	default:
		return fmt.Errorf("no role %q", role)
	}
	mux := http.NewServeMux()
	mux.Handle("/", routes)
	mux.Handle("POST /arm", jsonHandler(steps.arm))
	mux.HandleFunc("GET /health", func(http.ResponseWriter, *http.Request) {})
	server := &http.Server{Addr: cfg.Listen, Handler: mux, ReadHeaderTimeout: patience}
	return server.ListenAndServe()
}

// failpoints are the steps of a process at which its parent may want to act.
type failpoints struct {
	process, reports string

	mu sync.Mutex
	// armed maps a step to the number of times that it must still be reached before it is reported.
	armed map[string]int
}

// arming asks for a report when the step is reached for the nth time from now.
type arming struct {
	Step string
	Nth  int
}

func (f *failpoints) arm(_ context.Context, a arming) (struct{}, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.armed[a.Step] = a.Nth
	return struct{}{}, nil
}

// reach reports an armed step to the parent process, and waits until the parent has acted. It usually never returns,
// because the parent kills this process.
func (f *failpoints) reach(step string) {
	f.mu.Lock()
	wanted := f.armed[step] == 1
	f.armed[step]--
	if f.armed[step] <= 0 {
		delete(f.armed, step)
	}
	f.mu.Unlock()
	if !wanted {
		return
	}
	resp, err := http.PostForm(f.reports, url.Values{"process": {f.process}, "step": {step}})
	if err != nil {
		fmt.Fprintf(os.Stderr, "step %q not reported: %v\n", step, err)
		return
	}
	resp.Body.Close()
}

// jsonHandler turns a function into an HTTP handler with a JSON request and reply. An error becomes status 500, with
// the error's text as the body.
func jsonHandler[Q, A any](do func(context.Context, Q) (A, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var question Q
		if err := json.NewDecoder(r.Body).Decode(&question); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		answer, err := do(r.Context(), question)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(answer) // fails only when the caller is gone
	})
}

// postJSON calls a handler that jsonHandler has made, and decodes its reply.
func postJSON[A any](ctx context.Context, web *http.Client, url string, question any) (answer A, err error) {
	body, err := json.Marshal(question)
	if err != nil {
		return answer, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return answer, err
	}
	resp, err := web.Do(req)
	if err != nil {
		return answer, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return answer, fmt.Errorf("%s: %w", url, err)
	}
	if resp.StatusCode != http.StatusOK {
		return answer, fmt.Errorf("%s: %w", url, errors.New(string(bytes.TrimSpace(text))))
	}
	return answer, json.Unmarshal(text, &answer)
}

// oneShot returns a transport that does not reuse connections. A connection to a killed process would otherwise fail
// the next request.
func oneShot() *http.Transport { return &http.Transport{DisableKeepAlives: true} }
