          {{directory}}
          envFrom:
?variables             - configMapRef: {name: {{name}}-defaults}
            # Create this Secret to give the application its other variables.
            - secretRef: {name: {{name}}-env, optional: true}
          env:
?server             - name: PORT
?server               value: "{{port}}"
?postgres             - name: DATABASE_URL
?postgres               valueFrom:
?only-postgres                 secretKeyRef: {name: {{name}}-db, key: url}
?optional-postgres                 # Without this Secret, the application uses its own default.
?optional-postgres                 secretKeyRef: {name: {{name}}-db, key: url, optional: true}
            {{job-variables}}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: {{memory}}}
?volume           volumeMounts:
            {{mounts}}
?volume       volumes:
?volume         - name: claim
?volume           persistentVolumeClaim:
?volume             claimName: {{name}}
