# dhow compose up
name: factors

x-healthcheck: &healthcheck
  test: [CMD, curl, -f, "http://localhost:8080/healthz"]
  interval: 2s
  start_period: 30s

services:
  web:
    build: web
    ports: ["${WEB_PORT:-3000}:8080"]
    environment:
      API_URL: http://api:8080
    healthcheck: *healthcheck
    mem_limit: 256m
    depends_on:
      api: {condition: service_healthy}

  api:
    build: api
    # Subscribers receive messages on port 4223.
    expose: [8080, 4223]
    environment:
      subscriptions: results.*
    # The SQLite database `default` is stored in the volume of the same name.
    volumes: ["default:/data"]
    healthcheck: *healthcheck
    mem_limit: 64m
    depends_on: [worker]

  worker:
    build: worker
    expose: [4223]
    environment:
      subscriptions: jobs
    deploy:
      replicas: 2
      resources:
        limits: {memory: 256m}

volumes:
  default:
