package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	plain "math/rand/v2"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/golang-jwt/jwt/v5"
	"github.com/google/uuid"
	"golang.org/x/crypto/bcrypt"
)

type object = map[string]any

// route returns a value to send as JSON, or nil if it has responded.
type route func(http.ResponseWriter, *http.Request) any

var (
	startupSetting = cmp.Or(os.Getenv("STARTUP_SETTING"), "development")
	secretKey      = []byte(os.Getenv("SECRET_KEY"))
)

// withBehaviours adds the routes of ../README.md.
func withBehaviours(mux *http.ServeMux) http.Handler {
	chi.RegisterMethod("PROPFIND")
	router := chi.NewRouter()
	for path, handler := range map[string]route{
		"request": request, "request/*": request, "form": form, "json": reserialize, "respond": respond,
		"stream": stream, "broken": broken, "gzip": compressed, "fetch": fetch, "login": login, "me": me,
		"postgres": usePostgres, "sqlite": useSQLite, "libraries": libraries, "*": environment,
	} {
		router.Handle("/t/"+path, handler)
	}
	router.Handle("/t/redirect", http.RedirectHandler("/t/request", http.StatusSeeOther))
	mux.Handle("/t/", router)
	return mux
}

func (h route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer func() {
		if failure := recover(); failure == http.ErrAbortHandler {
			panic(failure)
		} else if failure != nil {
			http.Error(w, fmt.Sprint(failure), http.StatusInternalServerError)
		}
	}()
	if answer := h(w, r); answer != nil {
		check(json.NewEncoder(w).Encode(answer))
	}
}

func request(_ http.ResponseWriter, r *http.Request) any {
	body, cookies := must(io.ReadAll(r.Body)), object{}
	for _, cookie := range r.Cookies() {
		cookies[cookie.Name] = cookie.Value
	}
	client, _, _ := net.SplitHostPort(r.RemoteAddr)
	return object{
		"method": r.Method, "path": r.URL.Path, "query": r.URL.Query(), "headers": joined(r.Header),
		"cookies": cookies, "host": r.Host, "client": client, "length": len(body), "sha256": digest(body),
	}
}

func form(_ http.ResponseWriter, r *http.Request) any {
	files := []object{}
	// A larger upload goes through a temporary file.
	if err := r.ParseMultipartForm(1 << 20); err != http.ErrNotMultipart {
		check(err)
		defer r.MultipartForm.RemoveAll()
		for field, parts := range r.MultipartForm.File {
			for _, part := range parts {
				file := must(part.Open())
				sum, kind := digest(must(io.ReadAll(file))), part.Header.Get("Content-Type")
				files = append(files, object{"field": field, "name": part.Filename, "type": kind, "sha256": sum})
				check(file.Close())
			}
		}
	}
	return object{"fields": r.PostForm, "files": files}
}

func reserialize(w http.ResponseWriter, r *http.Request) (document any) {
	if json.NewDecoder(r.Body).Decode(&document) != nil {
		w.WriteHeader(http.StatusBadRequest)
	}
	return document
}

func respond(w http.ResponseWriter, r *http.Request) any {
	body := make([]byte, number(r, "size"))
	for i := range body {
		body[i] = byte(i % 251)
	}
	addHeaders(w.Header(), r)
	w.WriteHeader(cmp.Or(number(r, "status"), http.StatusOK))
	w.Write(body)
	return nil
}

func stream(w http.ResponseWriter, r *http.Request) any {
	w.Header().Set("Content-Type", "text/event-stream")
	io.WriteString(w, "data: 1\n\n")
	w.(http.Flusher).Flush()
	must(http.Get(r.FormValue("url"))).Body.Close()
	io.WriteString(w, "data: 2\n\n")
	return nil
}

func broken(w http.ResponseWriter, _ *http.Request) any {
	io.WriteString(w, "partial")
	w.(http.Flusher).Flush()
	panic(http.ErrAbortHandler)
}

func compressed(w http.ResponseWriter, _ *http.Request) any {
	w.Header().Set("Content-Encoding", "gzip")
	writer := gzip.NewWriter(w)
	io.WriteString(writer, strings.Repeat("hello ", 1000))
	return writer.Close()
}

func fetch(w http.ResponseWriter, r *http.Request) any {
	query, transport := r.URL.Query(), http.DefaultTransport.(*http.Transport).Clone()
	defer transport.CloseIdleConnections()
	client := http.Client{Transport: transport, Timeout: time.Duration(number(r, "timeout_ms")) * time.Millisecond}
	if query.Has("redirect") {
		client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	}
	if query.Has("jar") {
		client.Jar = must(cookiejar.New(nil))
	}
	outgoing := must(http.NewRequest(query.Get("method"), query.Get("url"), bytes.NewReader(must(io.ReadAll(r.Body)))))
	addHeaders(outgoing.Header, r)
	var body []byte
	response, err := client.Do(outgoing)
	if err == nil {
		defer response.Body.Close()
		body, err = io.ReadAll(response.Body)
	}
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return object{"error": err.Error(), "timeout": os.IsTimeout(err)}
	}
	return object{
		"status": response.StatusCode, "url": response.Request.URL.String(), "headers": joined(response.Header),
		"cookies": response.Header["Set-Cookie"], "sha256": digest(body), "text": string(body[:min(len(body), 4096)]),
	}
}

func environment(w http.ResponseWriter, r *http.Request) any {
	switch began := time.Now(); chi.URLParam(r, "*") {
	case "error":
		panic("deliberate")
	case "time":
		local := time.Unix(int64(number(r, "at")), 0).In(must(time.LoadLocation(r.FormValue("zone"))))
		return object{"now": began.Unix(), "local": local.Format("15:04")}
	case "sleep":
		time.Sleep(time.Duration(number(r, "ms")) * time.Millisecond)
		return object{"elapsed_ms": time.Since(began).Milliseconds()}
	case "random":
		return object{"plain": fmt.Sprint(plain.Uint64()), "secure": rand.Text(), "uuid": uuid.NewString()}
	case "settings":
		return object{"value": variable("SETTING"), "missing": variable("MISSING")}
	case "settings/startup":
		return object{"value": startupSetting}
	case "text":
		text := r.FormValue("value")
		return object{"upper": strings.ToUpper(text), "letters": len(regexp.MustCompile(`\pL`).FindAllString(text, -1))}
	case "crypto":
		password, salt := r.FormValue("password"), []byte(r.FormValue("salt"))
		mac, key := hmac.New(sha256.New, []byte(password)), must(pbkdf2.Key(sha256.New, password, salt, 1000, 32))
		mac.Write(salt)
		return object{"hmac": hex.EncodeToString(mac.Sum(nil)), "pbkdf2": hex.EncodeToString(key)}
	}
	http.NotFound(w, r)
	return nil
}

func login(w http.ResponseWriter, r *http.Request) any {
	hash := must(bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost))
	if bcrypt.CompareHashAndPassword(hash, []byte(r.FormValue("password"))) != nil {
		w.WriteHeader(http.StatusUnauthorized)
		return nil
	}
	token := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"sub": r.FormValue("user")})
	http.SetCookie(w, &http.Cookie{Name: "session", Value: must(token.SignedString(secretKey))})
	return nil
}

func me(w http.ResponseWriter, r *http.Request) any {
	if cookie, err := r.Cookie("session"); err == nil {
		if token, err := jwt.Parse(cookie.Value, func(*jwt.Token) (any, error) { return secretKey, nil }); err == nil {
			return object{"user": must(token.Claims.GetSubject())}
		}
	}
	w.WriteHeader(http.StatusUnauthorized)
	return nil
}

func variable(name string) any {
	if value, isSet := os.LookupEnv(name); isSet {
		return value
	}
	return nil
}

func number(r *http.Request, name string) int {
	return must(strconv.Atoi(cmp.Or(r.URL.Query().Get(name), "0")))
}

func addHeaders(to http.Header, r *http.Request) {
	for _, line := range r.URL.Query()["header"] {
		name, value, _ := strings.Cut(line, ":")
		to.Add(name, value)
	}
}

func joined(header http.Header) object {
	all := object{}
	for name, values := range header {
		all[strings.ToLower(name)] = strings.Join(values, ",")
	}
	return all
}

func digest(content []byte) string {
	return fmt.Sprintf("%x", sha256.Sum256(content))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
