FROM python:3.13

# The package, for deployment.yaml.
RUN pip install 'git+https://github.com/lockfs/lockfs#subdirectory=fs/python'
COPY worker.py /app/

# The command, for cronjob.yaml. It is a static binary, so this line works in any image.
COPY --from=lockfs:0.14.0-dev /usr/bin/lockfs /usr/bin/
