# The node applies each file once, in the order of their names, when a container first opens the database.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{name}}-migrations
  labels:
    app: {{name}}
data:
  0001_notes.sql: |
    CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL);
